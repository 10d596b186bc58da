package write_test

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A slowNode has a cache whose key "k" holds "old". Its network delays the commands that carry lateValue.
type slowNode struct {
	server *Memory
	client *nearcache.Client
	cache  *nearcache.Cache[string]
}

// lateValue is so large that its write gets a connection of its own, which later commands can overtake.
var lateValue = "late value" + strings.Repeat(".", 200<<10)

func slowOptions(server *Memory, delay time.Duration) nearcache.Options {
	return watchedOptions(server, func(data []byte) {
		if bytes.Contains(data, []byte("late value")) {
			time.Sleep(delay)
		}
	})
}

func newSlowNode(t *testing.T, delay time.Duration, load func(context.Context, string) (string, error)) slowNode {
	t.Helper()
	server := StartMemory(t)
	client := Open(t, slowOptions(server, delay))
	n := slowNode{server, client, StringCache(t, client, load)}
	Check(t, n.cache.Set(t.Context(), "k", "old"))
	return n
}

// abandon lets the caller of a write leave while its command is on the way.
func (n slowNode) abandon(t *testing.T, write func(context.Context, slowNode) error) {
	t.Helper()
	_ = leaveAfter(t, 5*time.Millisecond, func(ctx context.Context) error { return write(ctx, n) })
}

var lateWrites = map[string]func(context.Context, slowNode) error{
	"Set": func(ctx context.Context, n slowNode) error { return n.cache.Set(ctx, "k", lateValue) },
	"SetMany": func(ctx context.Context, n slowNode) error {
		return n.cache.SetMany(ctx, map[string]string{"k": lateValue, "other": "new"})
	},
}

var laterDeletions = map[string]func(context.Context, slowNode) error{
	"Delete": func(ctx context.Context, n slowNode) error { return n.cache.Delete(ctx, "k") },
	"DeleteMany": func(ctx context.Context, n slowNode) error {
		return n.cache.DeleteMany(ctx, []string{"free", "k"})
	},
	"Client.Invalidate": func(ctx context.Context, n slowNode) error { return n.client.Invalidate(ctx, Prefix+"k") },
	"Forget":            func(ctx context.Context, n slowNode) error { return n.client.Forget(ctx, Prefix+"k") },
	"InvalidatePrefix":  func(ctx context.Context, n slowNode) error { return n.client.InvalidatePrefix(ctx, Prefix) },
}

// eachPair runs a test for each abandoned write and each later call.
func eachPair(
	t *testing.T, later map[string]func(context.Context, slowNode) error,
	test func(t *testing.T, first, second func(context.Context, slowNode) error),
) {
	t.Helper()
	for firstName, first := range lateWrites {
		for secondName, second := range later {
			RunVirtual(t, firstName+"/"+secondName, func(t *testing.T) { test(t, first, second) })
		}
	}
}

func TestDeletionWaitsForAnAbandonedWrite(t *testing.T) {
	t.Parallel()
	test := func(t *testing.T, write, remove func(context.Context, slowNode) error) {
		n := newSlowNode(t, 20*time.Millisecond, nil)
		n.abandon(t, write)
		Check(t, remove(t.Context(), n))
		time.Sleep(time.Second)
		wantStored(t, n.server, "")
	}
	eachPair(t, laterDeletions, test)
	eachPair(t, map[string]func(context.Context, slowNode) error{"Clear": func(ctx context.Context, n slowNode) error {
		_, err := n.cache.Clear(ctx, nearcache.BulkOptions{})
		return err
	}}, test)
}

func TestDeletionThatCannotWaitStaysPending(t *testing.T) {
	t.Parallel()
	eachPair(t, laterDeletions, func(t *testing.T, write, remove func(context.Context, slowNode) error) {
		n := newSlowNode(t, 200*time.Millisecond, nil)
		n.abandon(t, write)
		if err := remove(endedContext(t), n); !errors.Is(err, nearcache.ErrPending) {
			t.Errorf("the deletion returned %v, want ErrPending", err)
		}
		time.Sleep(time.Second)
		wantStored(t, n.server, "")
		if pending := n.client.Health().Undelivered; pending.Keys+pending.Prefixes != 0 {
			t.Errorf("still pending: %+v", pending)
		}
	})
}

// With a loader, the node deletes the late value. That deletion must not remove the later value either.
func TestWriteWaitsForAnAbandonedWrite(t *testing.T) {
	t.Parallel()
	writes := map[string]func(context.Context, slowNode) error{
		"Set": func(ctx context.Context, n slowNode) error { return n.cache.Set(ctx, "k", "new") },
		"SetMany": func(ctx context.Context, n slowNode) error {
			return n.cache.SetMany(ctx, map[string]string{"k": "new"})
		},
		"Update": func(ctx context.Context, n slowNode) error {
			_, err := n.cache.Update(ctx, "k", func(string, bool) (string, error) { return "new", nil })
			return err
		},
	}
	loaders := map[string]func(context.Context, string) (string, error){"no loader": nil, "Load": Always("loaded")}
	for name, load := range loaders {
		t.Run(name, func(t *testing.T) {
			eachPair(t, writes, func(t *testing.T, first, second func(context.Context, slowNode) error) {
				n := newSlowNode(t, 20*time.Millisecond, load)
				n.abandon(t, first)
				Check(t, second(t.Context(), n))
				time.Sleep(time.Second)
				wantStored(t, n.server, "new")
			})
		})
	}
}

// Each call has an ended context. No call may wait for itself or for a later call, which would take RemoteTimeout.
func TestAbandonedCallsKeepTheirOrder(t *testing.T) {
	t.Parallel()
	const deletion = ""
	for name, values := range map[string][]string{
		"writes":                 {"a", "b", "c"},
		"a deletion comes last":  {deletion, "a", deletion, "b", deletion},
		"a write comes last":     {"a", deletion, "b", deletion, "c"},
		"a write between others": {deletion, "a", deletion},
	} {
		t.Run(name, func(t *testing.T) {
			idleAndBusy(t, func(t *testing.T, server *Memory, cache *nearcache.Cache[string]) {
				for _, value := range values {
					if value == deletion {
						_ = cache.Delete(endedContext(t), "k")
					} else {
						_ = cache.Set(endedContext(t), "k", value)
					}
				}
				for _, pause := range []time.Duration{200 * time.Millisecond, time.Minute} {
					time.Sleep(pause)
					wantStored(t, server, values[len(values)-1])
				}
			})
		})
	}
}

// The write hangs on its connection for longer than RemoteTimeout, while other connections work.
func TestHangingWriteDelaysOnlyItsKey(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newSlowNode(t, 3*time.Second, nil)
		n.abandon(t, lateWrites["Set"])
		began := time.Now()
		Check(t, n.cache.Delete(t.Context(), "free"))
		if took := time.Since(began); took > time.Millisecond {
			t.Errorf("the deletion of another key took %v", took)
		}
		failures := KeyErrorsOf(t, n.cache.DeleteMany(t.Context(), []string{"free", "k"}))
		if len(failures) != 1 || !errors.Is(failures["k"], nearcache.ErrPending) {
			t.Errorf("DeleteMany returned %v, want ErrPending only for k", failures)
		}
		time.Sleep(100 * time.Millisecond)
		wantStored(t, n.server, "") // other nodes need not wait for the write
		time.Sleep(time.Minute)
		wantStored(t, n.server, "")
		if calls := Calls(t, n.server, "del"); calls > 30 {
			t.Errorf("the key was deleted %d times", calls)
		}
	})
}

// A queue of late values would overwrite what other nodes write after the outage.
func TestWriteBehindAHangingWriteIsNotSentLater(t *testing.T) {
	t.Parallel()
	for name, write := range lateWrites {
		RunVirtual(t, name, func(t *testing.T) {
			n := newSlowNode(t, 0, nil)
			n.server.Freeze(memory.Data)
			_ = n.cache.Set(endedContext(t), "k", "first")
			if err := write(t.Context(), n); !errors.Is(err, nearcache.ErrUnavailable) {
				t.Errorf("the write returned %v, want ErrUnavailable", err)
			}
			time.Sleep(100 * time.Millisecond)
			n.server.Freeze(memory.None)
			time.Sleep(time.Minute)
			wantStored(t, n.server, "first")
		})
	}
}

// The caller takes an Update back, by setting the value that the Update expects.
func TestAbandonedUpdateDoesNotUndoTheNextWrite(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newSlowNode(t, 20*time.Millisecond, nil)
		update := func(ctx context.Context, value string) error {
			_, err := n.cache.Update(ctx, "k", func(string, bool) (string, error) { return value, nil })
			return err
		}
		Check(t, update(t.Context(), "old")) // Redis knows the script now
		_ = leaveAfter(t, 5*time.Millisecond, func(ctx context.Context) error { return update(ctx, lateValue) })
		Check(t, n.cache.Set(t.Context(), "k", "old"))
		time.Sleep(time.Second)
		wantStored(t, n.server, "old")
	})
}

func TestAbandonedTouchDoesNotShortenTheNextWrite(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		cache := StringCache(t, Open(t, watchedOptions(server, func(data []byte) {
			if bytes.Contains(data, []byte("EVALSHA")) {
				time.Sleep(20 * time.Millisecond)
			}
		})), nil)
		Check(t, cache.Set(t.Context(), "k", "old"))
		Check(t, cache.Touch(t.Context(), "k")) // Redis knows the script now
		_ = leaveAfter(t, 5*time.Millisecond, func(ctx context.Context) error {
			return cache.Touch(ctx, "k", nearcache.TTL(time.Second))
		})
		Check(t, cache.Set(t.Context(), "k", lateValue, nearcache.TTL(time.Hour))) // on another connection
		time.Sleep(time.Minute)
		if _, ok := Stored(t, server, Prefix+"k"); !ok {
			t.Error("the new value has expired")
		}
	})
}

func TestDropInWriteWaitsForAnAbandonedWrite(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		client, redis := Wrapped(t, slowOptions(server, 20*time.Millisecond))
		n := slowNode{server, client, StringCache(t, client, nil)}
		n.abandon(t, lateWrites["Set"])
		Check(t, redis.Do(t.Context(), redis.B().Set().Key(Prefix+"k").Value("new").Build()).Error())
		time.Sleep(time.Second)
		wantStored(t, server, "new")
	})
}

func TestTaggedDeletionFollowsAnAbandonedWrite(t *testing.T) {
	t.Parallel()
	for name, contextOf := range map[string]func(*testing.T) context.Context{
		"waits": (*testing.T).Context, "leaves": endedContext,
	} {
		RunVirtual(t, name, func(t *testing.T) {
			client := Open(t, slowOptions(StartMemory(t), 200*time.Millisecond))
			cache := NewTagged(t, client, nearcache.Config[string]{Codec: nearcache.String()})
			Check(t, cache.Set(t.Context(), "7/k", "old"))
			_ = leaveAfter(t, 5*time.Millisecond, func(ctx context.Context) error { return cache.Set(ctx, "7/k", lateValue) })
			Check(t, client.Flush(t.Context())) // the deletion has to look the generations up
			if err := cache.Delete(contextOf(t), "7/k"); !errors.Is(err, nearcache.ErrPending) {
				Check(t, err)
			}
			time.Sleep(2 * time.Second)
			if value, err := cache.Get(t.Context(), "7/k"); !errors.Is(err, nearcache.ErrNotFound) {
				t.Errorf("the deleted item is %.20q, %v", value, err)
			}
		})
	}
}
