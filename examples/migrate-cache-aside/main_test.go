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
	// a user: new release 200 Ada, old release 200 Ada
	// no such user: new release 404, old release 404
	// the old release writes: new release 200 Grace, old release 200 Grace
	// the new release writes: new release 200 Edith, old release 200 Edith
	// without Redis: 200 Edith
}
