package read_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// Some web frameworks hand out strings whose bytes belong to the next request once the handler has returned.
func TestTheMemoryOfAKeyMayBeReusedAfterTheCall(t *testing.T) {
	slowly := func(_ context.Context, key string) (string, error) {
		time.Sleep(time.Second)
		return "item " + key, nil
	}
	a := strings.Repeat("a", 100) // a small Go map finds a key of this length by its address, even after a change
	// borrowing makes a call with the key a, and then turns it into another.
	borrowing := func(call func(key string)) {
		buffer := []byte(a)
		call(rueidis.BinaryString(buffer))
		buffer[0] = 'b'
	}
	RunVirtual(t, "a load that its caller has left", func(t *testing.T) {
		cache := StringCache(t, Open(t, OptionsFor(StartRedis(t))), slowly)
		began := time.Now()
		borrowing(func(key string) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second/2)
			defer cancel()
			if _, err := cache.Get(ctx, key); !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("the read did not time out: %v", err)
			}
		})
		Want(t, cache, a, "item "+a)
		if took := time.Since(began); took >= 2*time.Second {
			t.Errorf("the item took %v, so the first load was lost", took)
		}
	})
	RunVirtual(t, "a refresh that has begun", func(t *testing.T) {
		cache := NewCache(t, Open(t, OptionsFor(StartRedis(t))), nearcache.Config[string]{Load: slowly, TTL: time.Minute, DetachedRefresh: true, RefreshAhead: 0.5})
		Warm(t, cache, a, "item "+a)
		time.Sleep(40 * time.Second)
		borrowing(func(key string) {
			Want(t, cache, key, "item "+a)
			time.Sleep(time.Second / 2)
		})
		time.Sleep(5 * time.Second)
		Want(t, cache, a, "item "+a)
	})
	RunVirtual(t, "a hit that starts work in the background", func(t *testing.T) {
		options := OptionsFor(StartRedis(t))
		options.Verify = nearcache.Verify{SampleRate: 1}
		client := Open(t, options)
		cache := NewCache(t, client, nearcache.Config[string]{Load: slowly, TTL: time.Minute, DetachedRefresh: true, RefreshAhead: 0.5, Shadow: nearcache.Shadow{SampleRate: 1}})
		Warm(t, cache, a, "item "+a)
		time.Sleep(40 * time.Second)
		before, events := StatsOf(client), cache.Events(t.Context(), 1)
		borrowing(func(key string) { Want(t, cache, key, "item "+a) })
		time.Sleep(5 * time.Second)
		if after := StatsOf(client); after.Refreshes != 1 || after.Verify.Coherent != before.Verify.Coherent+1 || after.Shadow.Same != before.Shadow.Same+1 {
			t.Errorf("%d refreshes, Verify %+v and Shadow %+v: want one more of each", after.Refreshes, after.Verify, after.Shadow)
		}
		if event := <-events; event.Key != a {
			t.Errorf("the event names %q", event.Key)
		}
		Want(t, cache, a, "item "+a)
	})
	RunVirtual(t, "a pending deletion of a tagged item", func(t *testing.T) {
		redis := StartMemory(t)
		client := Open(t, OptionsFor(redis))
		tagged := NewTagged(t, client, nearcache.Config[string]{})
		Check(t, tagged.Set(t.Context(), a, "item "+a))
		redis.Refuse(memory.Links | memory.Data)
		redis.Cut(memory.Links | memory.Data)
		borrowing(func(key string) {
			if err := tagged.Delete(t.Context(), key); !errors.Is(err, nearcache.ErrPending) {
				t.Fatalf("the deletion is not pending: %v", err)
			}
		})
		redis.Refuse(memory.None)
		time.Sleep(time.Minute)
		if value, err := tagged.Get(t.Context(), a); !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("the deleted item is %q, %v", value, err)
		}
	})
	for name, invalidate := range map[string]func(*nearcache.Client, context.Context, string) error{
		"Invalidate":       func(c *nearcache.Client, ctx context.Context, key string) error { return c.Invalidate(ctx, key) },
		"Forget":           func(c *nearcache.Client, ctx context.Context, key string) error { return c.Forget(ctx, key) },
		"InvalidatePrefix": (*nearcache.Client).InvalidatePrefix,
	} {
		RunVirtual(t, "a pending "+name, func(t *testing.T) {
			redis := StartMemory(t)
			client := Open(t, OptionsFor(redis))
			redis.Do(t, "SET", Prefix+"a", "deleted")
			redis.Do(t, "SET", Prefix+"b", "kept")
			redis.Refuse(memory.Links | memory.Data)
			redis.Cut(memory.Links | memory.Data)
			buffer := []byte(Prefix + "a")
			if err := invalidate(client, t.Context(), rueidis.BinaryString(buffer)); !errors.Is(err, nearcache.ErrPending) {
				t.Fatalf("the deletion is not pending: %v", err)
			}
			copy(buffer, Prefix+"b")
			redis.Refuse(memory.None)
			time.Sleep(time.Minute)
			for key, want := range map[string]string{"a": "", "b": "kept"} {
				if value, _ := Stored(t, redis, Prefix+key); value != want {
					t.Errorf("Redis holds %q for %s, want %q", value, key, want)
				}
			}
		})
	}
	RunVirtual(t, "the name of a bypassed cache", func(t *testing.T) {
		client, buffer := Open(t, OptionsFor(StartRedis(t))), []byte("later")
		Check(t, client.SetBypass(t.Context(), rueidis.BinaryString(buffer), nearcache.BypassL1))
		copy(buffer, "other")
		if bypass := NewCache(t, client, nearcache.Config[string]{Name: "later"}).Bypass(); bypass != nearcache.BypassL1 {
			t.Errorf("the bypass is %v", bypass)
		}
	})
}
