package nearcache_test

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/exampletest"
	"github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestMain(m *testing.M) { harness.Main(exampletest.With(m, exampletest.RedisAndReplica)) }
