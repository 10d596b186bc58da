package codecs_test

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/exampletest"
	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
)

func TestMain(m *testing.M) { leakcheck.Main(exampletest.With(m, exampletest.Redis)) }
