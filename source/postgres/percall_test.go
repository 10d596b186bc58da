package postgres_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
)

// A perCallCache is a Cache or a Tagged.
type perCallCache interface {
	cachetest.Items[string]
	GetFunc(
		context.Context, string, func(context.Context, string) (string, error), ...nearcache.ReadOption,
	) (string, error)
	GetManyFunc(
		context.Context, []string, func(context.Context, []string) (map[string]string, error), ...nearcache.ReadOption,
	) (map[string]string, error)
}

// readsPerCall waits until GetFunc returns want for user 1, and GetManyFunc for user 2.
func (w world) readsPerCall(users perCallCache, want string) {
	w.Helper()
	load := w.users().Load
	loadMany := func(ctx context.Context, ids []string) (names map[string]string, err error) {
		names = make(map[string]string)
		for _, id := range ids {
			if names[id], err = load(ctx, id); err != nil {
				return nil, err
			}
		}
		return names, nil
	}
	eventually(w, "a read of "+want, func() bool {
		name, err := users.GetFunc(w.Context(), "1", load)
		names, batchErr := users.GetManyFunc(w.Context(), []string{"2"}, loadMany)
		check(w, errors.Join(err, batchErr))
		return name == want && names["2"] == want
	})
}

// The relay's node never reads, so only LoadPerCall tells it that the items can be loaded again. As in
// TestEveryKindOfCacheIsReached, another service's relay takes every row first.
func TestCachesWithLoadPerCallAreReached(t *testing.T) {
	for name, c := range map[string]struct {
		config      nearcache.Config[string]
		tagged, bus bool
		marker      string // that the deletion of a key must leave
	}{
		"Plain":     {},
		"SourceLag": {config: nearcache.Config[string]{SourceLag: time.Minute}, marker: l2.ReservedPrefix + "lag"},
		"FailSafe": {
			config: nearcache.Config[string]{FailSafe: nearcache.FailSafe{MaxAge: time.Hour}}, marker: l2.GoneSuffix,
		},
		"Tagged":    {tagged: true},
		"Bus":       {bus: true},
		"TaggedBus": {tagged: true, bus: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			run(t, w.pool, `INSERT INTO users VALUES (2, NULL, 'old'); DELETE FROM nearcache.outbox`)
			config := c.config
			config.Name, config.Prefix, config.LoadPerCall = "users", "user:", true
			config.TTL, config.LoadTimeout = time.Hour, time.Minute
			network := broadcast.NewNetwork(broadcast.NetworkOptions{})
			open := func() (client *nearcache.Client, users perCallCache) {
				if c.bus {
					client = w.open(nearcache.Options{Bus: joinBus(w, network)})
				} else {
					client = w.client("user:")
				}
				var err error
				if c.tagged {
					users, err = nearcache.NewTagged(client, config, func(string) []string { return []string{"all"} })
				} else {
					users, err = nearcache.New(client, config)
				}
				check(t, err)
				return client, users
			}
			relaying, _ := open()
			_, users := open()
			w.register(relaying)
			relay(t, w.pool, w.client("invoice:"), brisk)
			w.readsPerCall(users, "old")

			deliver := func(statement string) {
				run(t, w.pool, statement)
				w.awaitEmpty("outbox", "sweeps WHERE claim IS NULL")
				own := relay(t, w.pool, relaying, brisk)
				w.awaitEmpty("handoffs", "sweeps")
				check(t, own.Close(t.Context()))
			}
			deliver(`UPDATE users SET name = 'new'`)
			for _, id := range []string{"1", "2"} {
				if c.marker != "" && !w.has(l2.CompanionKey("user:"+id, c.marker)) {
					t.Errorf("the deletion of user %s has left no marker", id)
				}
				eventually(t, "ErrNotCached from a read without a loader", func() bool {
					_, err := users.Get(t.Context(), id)
					return errors.Is(err, nearcache.ErrNotCached)
				})
			}
			w.readsPerCall(users, "new")
			if stored := w.has("user:1") || w.has("user:2"); stored && config.SourceLag > 0 {
				t.Error("a load within SourceLag was stored")
			}
			deliver(`TRUNCATE users`)
			w.readsPerCall(users, "absent")
		})
	}
}
