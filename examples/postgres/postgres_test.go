//go:build full

package main

import (
	"bytes"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/postgrestest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestMain(m *testing.M) {
	crashIfAsked()
	leakcheck.Main(m)
}

func TestEveryNodeReadsWhatWasCommitted(t *testing.T) {
	redis, database := redistest.Start(t, redistest.Config{}), postgrestest.Start(t)
	var output bytes.Buffer
	if err := run(t.Context(), redis.Addr(), database.URL(), &output); err != nil {
		t.Fatalf("%v\n%s", err, output.String())
	}
	t.Log(output.String())
	if got := strings.Count(output.String(), "new on both nodes after"); got != 4 {
		t.Errorf("%d changes were seen to arrive, want 4", got)
	}
	if got := strings.Count(output.String(), "old, until its TTL ends"); got != 4 {
		t.Errorf("the table that is not watched was old %d times, want 4: the example shows nothing", got)
	}
}
