//go:build full

package client_test

import (
	"errors"
	"io"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestFact14ServerTimeoutClosesIdleConnections(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Settings: []string{"timeout 4"}})
	options := OptionsFor(server)
	options.MaxStaleness = Endless // and with it the longest heartbeat
	client := Open(t, options)
	cache := StringCache(t, client, nil)
	server.Do(t, "SET", Prefix+"k", "v")
	Fence(t, client)
	Warm(t, cache, "k", "v")
	idle := dialWire(t, server)
	Check(t, idle.conn.SetDeadline(time.Now().Add(Patience)))
	if _, err := idle.read(); !errors.Is(err, io.EOF) {
		t.Fatalf("an idle connection: %v", err)
	}
	Fence(t, client) // the link is older than the idle connection
	link := client.Stats().Link
	if link.Reconnects != 0 || !link.Live {
		t.Errorf("the link did not outlive the server's timeout: %+v", link)
	}
	Want(t, cache, "k", "v")
	if _, err := cache.Get(t.Context(), "absent"); !errors.Is(err, nearcache.ErrNotFound) {
		t.Errorf("a read on connections that the server has closed: %v", err)
	}
}
