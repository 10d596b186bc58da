package dropin_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestAlwaysPipeliningLetsACancellationEndAPop(t *testing.T) {
	t.Parallel()
	calls := map[string]func(context.Context, rueidis.CoreClient, rueidis.Completed) error{
		"Do": func(ctx context.Context, c rueidis.CoreClient, pop rueidis.Completed) error {
			return c.Do(ctx, pop).Error()
		},
		"DoMulti": func(ctx context.Context, c rueidis.CoreClient, pop rueidis.Completed) error {
			return c.DoMulti(ctx, c.B().Ping().Build(), pop)[1].Error()
		},
	}
	for how, call := range calls {
		for connection, dedicated := range map[string]bool{"pooled": false, "dedicated": true} {
			t.Run(how+"/"+connection, func(t *testing.T) {
				t.Parallel()
				server := redistest.Start(t, redistest.Config{})
				options := OptionsFor(server)
				options.Redis.AlwaysPipelining = true
				_, client := Wrapped(t, options)
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				ended := make(chan error, 1)
				go func() {
					pop := client.B().Blpop().Key("jobs").Timeout(0).Build()
					if dedicated {
						ended <- client.Dedicated(func(c rueidis.DedicatedClient) error { return call(ctx, c, pop) })
					} else {
						ended <- call(ctx, client, pop)
					}
				}()
				isBlocked := func() bool { return strings.Contains(Text(t, server, "INFO", "clients"), "blocked_clients:1") }
				Eventually(t, "the pop waits", isBlocked)
				cancel()
				if err := Receive(t, "the end of the pop", ended); !errors.Is(err, context.Canceled) {
					t.Errorf("got %v", err)
				}
				Eventually(t, "the pop can take no job", func() bool { return !isBlocked() })
			})
		}
	}
}

// rueidis releases a dedicated connection that pipelines with a round trip, which has no deadline.
func TestAlwaysPipeliningKeepsTheDeadlineOfDedicated(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		options := OptionsFor(server)
		options.Redis.AlwaysPipelining = true
		_, client := Wrapped(t, options)
		const deadline = 300 * time.Millisecond
		ctx, cancel := context.WithTimeout(t.Context(), deadline)
		defer cancel()
		began := time.Now()
		err := client.Dedicated(func(c rueidis.DedicatedClient) error {
			Check(t, server.Pause())
			return c.Do(ctx, c.B().Ping().Build()).Error()
		})
		if took := time.Since(began); err == nil || took != deadline {
			t.Errorf("Dedicated returned %v after %v", err, took)
		}
		Check(t, server.Resume())
	})
}
