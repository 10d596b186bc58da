package codecs_test

import (
	"os"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/exampletest"
)

func TestMain(m *testing.M) { os.Exit(exampletest.With(m, exampletest.Redis).Run()) }
