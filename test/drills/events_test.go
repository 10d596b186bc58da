package main

import (
	"context"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// A write pause holds the script back, as a slow machine does, and lets PING through.
func TestClientsStartOnlyWhenRedisIsBusy(t *testing.T) {
	server := redistest.Start(t, redistest.Config{Settings: []string{"lua-time-limit 100"}})
	server.Do(t, "CLIENT", "PAUSE", "500", "WRITE")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var answer error
	d := &drill{site: &site{name: new(rig.Name)}}
	d.name.Assign(server, nil)
	d.strike = func() {
		answer = rig.Do(ctx, server, "PING")
		cancel()
		server.Kill()
	}
	err := eventNamed("busy").do(ctx, d)
	if !reply.Is(answer, reply.Busy) {
		t.Errorf("clients start while PING gives %v; the event ends with %v", answer, err)
	}
}
