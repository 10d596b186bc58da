package main

import (
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestMain(m *testing.M) { leakcheck.Main(m) }

func TestRun(t *testing.T) {
	const want = `tea costs 4 and cake 6: Ada pays 10 (computations: 1)
coffee costs 5: Ada pays 10 (computations: 1)
tea costs 3: Ada pays 9 (computations: 2)
inputs: cart:ada price:cake price:tea
last invalidated by: price:tea
`
	address := redistest.Start(t, redistest.Config{}).Addr()
	var out strings.Builder
	if err := run(t.Context(), address, &out); err != nil || out.String() != want {
		t.Errorf("run = %v, and printed:\n%swant:\n%s", err, &out, want)
	}
}
