package observe_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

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

// A degraded server has no watermark, but the alert for an unresponsive server reads the same series.
func TestTelemetryTellsThatADegradedServerIsDown(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, provider := StartMemory(t), new(Observables)
		server.DropPushes(true)
		options := OptionsFor(server)
		options.Name, options.MeterProvider = "degraded", provider
		Degrading(&options, time.Second)
		client, err := nearcache.Open(t.Context(), options)
		Check(t, err)
		defer CloseNode(t, client)
		time.Sleep(time.Minute)
		if got := staleness(t, provider); got != 0 || client.Health().Mode != nearcache.ModeTTL {
			t.Errorf("%v s while Redis answers: %+v", got, client.Health())
		}
		server.Kill()
		time.Sleep(30 * time.Second)
		if got := staleness(t, provider); got < 20 || got > 30 || strings.Contains(client.Health().Reason, "is live") {
			t.Errorf("%v s after an outage of 30 s: %+v", got, client.Health())
		}
		Check(t, server.Restart(t.Context()))
		Eventually(t, "the outage is over", func() bool { return staleness(t, provider) < 1 })
	})
}

func TestTelemetryTellsThatRedisWasNeverReached(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, provider := StartMemory(t), new(Observables)
		server.Kill()
		options := OptionsFor(server)
		options.Name, options.MeterProvider, options.StartWithoutRedis = "early", provider, true
		client, err := nearcache.Open(t.Context(), options)
		Check(t, err)
		defer CloseNode(t, client)
		opened := time.Now()
		time.Sleep(30 * time.Second)
		if got, health := staleness(t, provider), client.Health(); got != 30 || !health.Since.Equal(opened) {
			t.Errorf("%v s after an outage of 30 s: %+v", got, health)
		}
		Check(t, server.Restart(t.Context()))
		AwaitReady(t, client)
		if got := staleness(t, provider); got > 1 {
			t.Errorf("%v s after the outage", got)
		}
	})
}

// staleness returns the largest value of nearcache.tracking.staleness, or 0 if there is no series.
func staleness(t *testing.T, provider *Observables) (seconds float64) {
	t.Helper()
	for name, value := range provider.Collect(t) {
		if strings.HasPrefix(name, "nearcache.tracking.staleness") {
			seconds = max(seconds, value)
		}
	}
	return seconds
}
