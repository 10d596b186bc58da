package main

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
)

func TestMain(m *testing.M) { leakcheck.Main(m) }
