package observe_test

import (
	"context"
	"net/http"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A probe asks whether the node can serve requests. Whether L1 is coherent is another question.
func TestServing(t *testing.T) {
	t.Parallel()
	source := func(context.Context, string) (string, error) { return "v", nil }
	for _, test := range []struct {
		name    string
		load    func(context.Context, string) (string, error)
		policy  nearcache.DisconnectPolicy
		away    bool // the whole server is, and not only the link
		serving bool
	}{
		{"the loader answers", source, nearcache.BypassLocal, true, true},
		{"nobody answers", nil, nearcache.BypassLocal, true, false},
		{"Redis answers without a link", nil, nearcache.BypassLocal, false, true},
		{"reads fail without a link", source, nearcache.FailReads, false, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, redistest.Config{})
			proxy := StartProxy(t, server)
			options := OptionsFor(proxy)
			options.OnDisconnect = test.policy
			client := Open(t, options)
			cache := StringCache(t, client, test.load)
			server.Do(t, "SET", Prefix+"k", "v")
			Want(t, cache, "k", "v")
			if test.away {
				server.Kill()
			} else {
				proxy.RefuseLinks(true)
			}
			AwaitDown(t, client)
			status := http.StatusServiceUnavailable
			if test.serving {
				status = http.StatusOK
			}
			Eventually(t, "the probe says it", func() bool {
				_, err := cache.Get(t.Context(), "k")
				response, health := probe(t, client.HealthHandler(), http.MethodGet)
				return response.StatusCode == status && health.Serving == test.serving && !health.Ready && health.Reason != "" && (err == nil) == test.serving
			})
			if test.away {
				Check(t, server.Restart(t.Context()))
			} else {
				proxy.RefuseLinks(false)
			}
			AwaitReady(t, client)
			Eventually(t, "it serves again, though nobody reads", func() bool { return client.Health().Serving })
		})
	}
}
