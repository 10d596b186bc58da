package session_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/session"
)

// beginDisconnected begins a request with a token, whose fence must fail.
func beginDisconnected(t *testing.T, client *nearcache.Client) {
	t.Helper()
	if _, err := newGuard(t, session.Options{}, client).Begin(t.Context(), "1"); !errors.Is(err, nearcache.ErrDisconnected) {
		t.Fatalf("Begin: %v", err)
	}
}

func disconnect(t *testing.T, client *nearcache.Client, route *memory.Route) {
	route.Refuse(memory.Links)
	route.Cut(memory.Links)
	AwaitDown(t, client)
}

func TestAReadAfterAFailedFenceSharesNoEarlierFetch(t *testing.T) {
	for name, open := range stores {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			client, route := openNode(t, server)
			store := open(t, client)
			Check(t, store.set(t.Context(), "k", "old"))
			disconnect(t, client, route)
			_, _ = store.get(t.Context(), "k") // it opens the data connection again
			route.DelayReplies(pushDelay)
			go func() { _, _ = store.get(t.Context(), "k") }()
			time.Sleep(pushDelay / 2)
			server.Do(t, "SET", Prefix+"k", "new")
			beginDisconnected(t, client)
			if got, err := store.get(t.Context(), "k"); got != "new" {
				t.Errorf("got %q, %v", got, err)
			}
		})
	}
}

func TestAReadAfterAFailedFenceSharesNoEarlierLoad(t *testing.T) {
	for _, write := range [][]string{{"SET", Prefix + "k", "new"}, {"DEL", Prefix + "k"}} {
		RunVirtual(t, write[0], func(t *testing.T) {
			server, source := StartMemory(t), NewSource(map[string]string{"k": "old"})
			client, route := openNode(t, server)
			cache := StringCache(t, client, func(ctx context.Context, key string) (string, error) {
				defer time.Sleep(pushDelay)
				return source.Load(ctx, key)
			})
			disconnect(t, client, route)
			earlier := Reading(t.Context(), cache, "k")
			time.Sleep(pushDelay / 2)
			source.Set("k", "new")
			server.Do(t, write...)
			beginDisconnected(t, client)
			Want(t, cache, "k", "new")
			<-earlier
		})
	}
}

// The write follows the handshake, which has found no change. Its push arrives after the connection is live.
func TestL1DoesNotResumeFromBeforeAFailedFence(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		client, route := openNode(t, server)
		cache := StringCache(t, client, nil)
		server.Do(t, "SET", Prefix+"k", "old")
		Warm(t, cache, "k", "old")
		time.Sleep(time.Minute)
		handshake, shake := context.WithCancel(t.Context())
		defer shake()
		route.Observe(func(command []string) {
			if slices.Contains(command, "BCAST") {
				shake()
			}
		})
		route.Cut(memory.Links)
		<-handshake.Done()
		time.Sleep(pushDelay / 2)
		server.Do(t, "SET", Prefix+"k", "new")
		beginDisconnected(t, client)
		time.Sleep(pushDelay * 3 / 4)
		synctest.Wait()
		if health := client.Health(); !health.Ready {
			t.Fatalf("the node has not reconnected: %+v", health)
		}
		Want(t, cache, "k", "new")
	})
}
