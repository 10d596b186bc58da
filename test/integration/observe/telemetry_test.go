package observe_test

import (
	"context"
	"errors"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestTelemetryTellsWhatStatsTell(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	provider := new(Observables)
	options := OptionsFor(server)
	options.Name = "telemetry of the root"
	options.MeterProvider = provider
	client := Open(t, options)
	failure := errors.New("the database is on fire")
	cache := StringCache(t, client, func(_ context.Context, key string) (string, error) {
		switch key {
		case "absent":
			return "", nearcache.ErrNotFound
		case "failing":
			return "", failure
		}
		return "v", nil
	})
	Warm(t, cache, "k", "v")
	Want(t, cache, "k", "v")
	_, _ = cache.Get(t.Context(), "absent")
	_, _ = cache.Get(t.Context(), "failing")
	Check(t, cache.Set(t.Context(), "k", "w"))
	server.Do(t, "FLUSHALL")
	Fence(t, client)
	Check(t, client.Flush(t.Context()))

	got, stats := provider.Collect(t), client.Stats()
	of := stats.Caches["test"]
	for name, value := range map[string]uint64{
		"nearcache.requests test telemetry of the root hit local":               of.LocalHits,
		"nearcache.requests test telemetry of the root miss local":              of.LocalMisses,
		"nearcache.requests test telemetry of the root hit remote":              of.RemoteHits,
		"nearcache.requests test telemetry of the root miss remote":             of.RemoteMisses,
		"nearcache.requests test telemetry of the root hit source":              1,
		"nearcache.requests test telemetry of the root negative source":         1,
		"nearcache.memory.limit telemetry of the root":                          uint64(stats.Local.MaxBytes),
		"nearcache.flushes telemetry of the root flushall":                      1,
		"nearcache.flushes telemetry of the root manual":                        1,
		"nearcache.flushes telemetry of the root reconnect":                     0,
		"nearcache.invalidations evicted telemetry of the root local":           stats.Local.Invalidations.Local.Evicted,
		"nearcache.invalidations absent telemetry of the root tracking":         stats.Local.Invalidations.Tracking.Absent,
		"nearcache.tracking.reconnects telemetry of the root primary 127.0.0.1": 0,
	} {
		if got[name] != float64(value) {
			t.Errorf("%s is %v, want %v", name, got[name], value)
		}
	}
	if staleness := got["nearcache.tracking.staleness telemetry of the root primary 127.0.0.1"]; staleness <= 0 {
		t.Errorf("the link was heard of %v seconds ago", staleness)
	}

	KillLinkAndWrite(t, server, Prefix+"other", "v")
	Eventually(t, "a new link", func() bool { return client.Health().Ready && client.Stats().Link.Reconnects > 0 })
	flushes := func() float64 { return provider.Collect(t)["nearcache.flushes telemetry of the root reconnect"] }
	Eventually(t, "the flush is counted", func() bool { return flushes() > 0 })
	if n := flushes(); n != 1 {
		t.Errorf("a lost link is counted as %v flushes", n)
	}
	CloseNode(t, client)
	if left := provider.Collect(t); len(left) != 0 {
		t.Errorf("after Close: %v", left)
	}
}

func TestTelemetryTellsReplicas(t *testing.T) {
	t.Parallel()
	provider := new(Observables)
	StartReplicated(t, 1, func(_ *Replicated, o *nearcache.Options) {
		o.Name = "telemetry of replicas"
		o.MeterProvider, o.MaxStaleness = provider, Lenient
	})
	got := provider.Collect(t)
	for _, role := range []string{"primary", "replica"} {
		name := "nearcache.tracking.mode tracking telemetry of replicas " + role + " 127.0.0.1"
		if got[name] != 1 {
			t.Errorf("%s is %v", name, got[name])
		}
		if staleness := got["nearcache.tracking.staleness telemetry of replicas "+role+" 127.0.0.1"]; staleness <= 0 {
			t.Errorf("the %s was heard of %v seconds ago", role, staleness)
		}
	}
}
