package dropin_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// readsByMethod return nil if Redis answers, even with nil.
var readsByMethod = map[string]func(context.Context, rueidis.Client) error{
	"Do": func(ctx context.Context, c rueidis.Client) error {
		return c.Do(ctx, c.B().Get().Key("other").Build()).NonRedisError()
	},
	"DoMulti": func(ctx context.Context, c rueidis.Client) error {
		return c.DoMulti(ctx, c.B().Get().Key("a").Build(), c.B().Get().Key("b").Build())[1].NonRedisError()
	},
	"DoCache": func(ctx context.Context, c rueidis.Client) error {
		return c.DoCache(ctx, c.B().Get().Key(Prefix+"k").Cache(), time.Minute).NonRedisError()
	},
	"DoCache of MGET": func(ctx context.Context, c rueidis.Client) error {
		return c.DoCache(ctx, c.B().Mget().Key(Prefix+"a", Prefix+"b").Cache(), time.Minute).NonRedisError()
	},
	"DoMultiCache": func(ctx context.Context, c rueidis.Client) error {
		return c.DoMultiCache(ctx, rueidis.CT(c.B().Get().Key(Prefix+"k").Cache(), time.Minute))[0].NonRedisError()
	},
}

// demoteFor makes the address lead to a replica for a period.
func demoteFor(server *Memory, period time.Duration) {
	server.Server.SetDemoted(true)
	time.AfterFunc(period, func() { server.Server.SetDemoted(false) })
}

func TestRueidisReadsWaitOnlyBrieflyForALateName(t *testing.T) {
	for method, read := range readsByMethod {
		RunVirtual(t, method, func(t *testing.T) {
			server := StartMemory(t)
			_, client := Wrapped(t, OptionsAt(server.Addr()))
			demoteFor(server, 30*time.Second)
			time.Sleep(3 * time.Second)
			began := time.Now()
			err := read(t.Context(), client)
			Mentions(t, err, "a replica", "try again")
			if !errors.Is(err, nearcache.ErrUnavailable) {
				t.Errorf("%v does not match ErrUnavailable", err)
			}
			if took := time.Since(began); took > 10*time.Millisecond {
				t.Errorf("the read fails after %v", took)
			}
			time.Sleep(30 * time.Second)
			Check(t, read(t.Context(), client))

			demoteFor(server, time.Second) // the next failover gets its own grace
			time.Sleep(600 * time.Millisecond)
			Check(t, read(t.Context(), client))
		})
	}
}

func TestRueidisRetryDelayOutlastsALateName(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		options := OptionsAt(server.Addr())
		options.Redis.RetryDelay = func(int, rueidis.Completed, error) time.Duration { return time.Second }
		_, client := Wrapped(t, options)
		demoteFor(server, 30*time.Second)
		time.Sleep(3 * time.Second)
		Check(t, readsByMethod["DoCache"](t.Context(), client))
	})
}

func TestRueidisWritesAndSubscriptionsStillWaitForALateName(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		_, client := Wrapped(t, OptionsAt(server.Addr()))
		demoteFor(server, 30*time.Second)
		time.Sleep(3 * time.Second)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(10*time.Second, cancel)
		err := client.Receive(ctx, client.B().Subscribe().Channel("news").Build(), func(rueidis.PubSubMessage) {})
		if ctx.Err() == nil {
			t.Errorf("the subscription has given up: %v", err)
		}
		Check(t, client.Do(t.Context(), client.B().Set().Key("a").Value("1").Build().ToRetryable()).Error())
	})
}
