package main

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/exampletest"
	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
)

func TestMain(m *testing.M) { leakcheck.Main(exampletest.With(m, exampletest.Redis)) }

func Example() {
	main()
	// Output:
	// query for user 42
	// {Ada London} <nil>
	// {Ada London} <nil>
	// query for user 42
	// {Ada Turin} <nil>
}
