package main

import (
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestMain(m *testing.M) { leakcheck.Main(m) }

func TestRun(t *testing.T) {
	const want = `watch: token-1 "stolen", deleted: false
watch: token-2 "logged out", deleted: false
watch: token-1 "", deleted: true
check: token-1 is accepted
check: token-2 is refused: logged out
list: token-2 "logged out"
`
	address := redistest.Start(t, redistest.Config{}).Addr()
	var out strings.Builder
	if err := run(t.Context(), address, &out); err != nil || out.String() != want {
		t.Errorf("run = %v, and printed:\n%swant:\n%s", err, &out, want)
	}
}
