package main

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/go-nearcache/nearcache/internal/testenv/exampletest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(exampletest.With(m, exampletest.Redis)) }

func Example() {
	main()
	// Output:
	// query for user 42
	// {Ada London} <nil>
	// {Ada London} <nil>
	// query for user 42
	// {Ada Turin} <nil>
}
