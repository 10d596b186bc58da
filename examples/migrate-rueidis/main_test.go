package main

import (
	"bytes"
	"regexp"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestMain(m *testing.M) { leakcheck.Main(m) }

func TestRun(t *testing.T) {
	address := redistest.Start(t, redistest.Config{}).Addr()
	var out bytes.Buffer
	if err := run(t.Context(), address, &out); err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}
	for _, row := range []string{
		`(?m)^a hit,.* \d.*s +\d.*s$`,
		`(?m)^reads after an own write .* 0$`,
		`(?m)^an old value, .* for \d[.\d]*m?s$`,
	} {
		if !regexp.MustCompile(row).Match(out.Bytes()) {
			t.Errorf("no row %s in:\n%s", row, &out)
		}
	}
}
