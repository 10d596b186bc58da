package write_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const (
	orderedKey = "7/k"

	// overdue exceeds RemoteTimeout, but not the time after which a node gives up a connection.
	overdue = 1400 * time.Millisecond
)

// These values are so large that their commands take connections of their own, and so can overtake each other.
var ownValue, lateValue = strings.Repeat("own", 64<<10), strings.Repeat("late", 64<<10)

// orderedCache is what Cache and Tagged share.
type orderedCache interface {
	Get(context.Context, string, ...nearcache.ReadOption) (string, error)
	Set(context.Context, string, string, ...nearcache.WriteOption) error
	SetMany(context.Context, map[string]string, ...nearcache.WriteOption) error
	Update(context.Context, string, func(string, bool) (string, error), ...nearcache.WriteOption) (string, error)
	Touch(context.Context, string, ...nearcache.WriteOption) error
	Delete(context.Context, string) error
	Clear(context.Context, nearcache.BulkOptions) (int64, error)
}

// An ordered is a node whose item orderedKey holds ownValue.
type ordered struct {
	server *Memory
	client *nearcache.Client
	cache  orderedCache
	tagged *nearcache.Tagged[string] // the cache, or nil
}

func absent(context.Context, string) (string, error) { return "", nearcache.ErrNotFound }

func startOrdered(t *testing.T, tagged, loads bool) *ordered {
	o := &ordered{server: StartMemory(t)}
	options := OptionsFor(o.server)
	options.Redis.PipelineMultiplex = 3 // few commands share the connection that is held back
	o.client = Open(t, options)
	config := nearcache.Config[string]{Codec: nearcache.String()}
	if loads {
		config.Load = absent
	}
	if tagged {
		o.tagged = NewTagged(t, o.client, config)
		o.cache = o.tagged
	} else {
		o.cache = NewCache(t, o.client, config)
	}
	Check(t, o.cache.Set(t.Context(), orderedKey, ownValue))
	Check(t, o.cache.Touch(t.Context(), orderedKey)) // Redis learns the scripts
	_, err := o.cache.Update(t.Context(), orderedKey, func(same string, _ bool) (string, error) { return same, nil })
	Check(t, err)
	return o
}

// holdBack stops the connection that next carries a command with this name.
func holdBack(server *Memory, name string, hold time.Duration) {
	var held atomic.Bool
	server.Observe(func(command []string) {
		if command[0] == name && !held.Swap(true) {
			time.Sleep(hold)
		}
	})
}

// An orderedWrite changes the item orderedKey.
type orderedWrite struct {
	name    string
	command string // the one that changes the item
	tagged  bool   // only a tagged cache has this call
	do      func(ctx context.Context, o *ordered, value string) error
}

var (
	orderedValues = []orderedWrite{
		{name: "Set", command: "SET", do: func(ctx context.Context, o *ordered, value string) error {
			return o.cache.Set(ctx, orderedKey, value)
		}},
		{name: "SetMany", command: "SET", do: func(ctx context.Context, o *ordered, value string) error {
			return o.cache.SetMany(ctx, map[string]string{orderedKey: value})
		}},
		{name: "Update", command: "EVALSHA", do: func(ctx context.Context, o *ordered, value string) error {
			_, err := o.cache.Update(ctx, orderedKey, func(string, bool) (string, error) { return value, nil })
			return err
		}},
	}
	orderedTouch = orderedWrite{name: "Touch", command: "EVALSHA", do: func(ctx context.Context, o *ordered, _ string) error {
		return o.cache.Touch(ctx, orderedKey, nearcache.TTL(time.Second))
	}}
	orderedDeletions = []orderedWrite{
		{name: "Delete", command: "DEL", do: func(ctx context.Context, o *ordered, _ string) error {
			return o.cache.Delete(ctx, orderedKey)
		}},
		{name: "Clear", command: "UNLINK", do: func(ctx context.Context, o *ordered, _ string) error {
			_, err := o.cache.Clear(ctx, nearcache.BulkOptions{})
			return err
		}},
		{name: "InvalidatePrefix", command: "UNLINK", do: func(ctx context.Context, o *ordered, _ string) error {
			return o.client.InvalidatePrefix(ctx, Prefix)
		}},
		{name: "Forget", command: "DEL", do: func(ctx context.Context, o *ordered, _ string) error {
			return o.client.Forget(ctx, Prefix+orderedKey)
		}},
		{name: "the scan of Forget", command: "SCAN", tagged: true, do: func(ctx context.Context, o *ordered, _ string) error {
			ctx, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			defer cancel()
			return o.client.Forget(ctx, Prefix+orderedKey)
		}},
		{name: "InvalidateTag", command: "SET", tagged: true, do: func(ctx context.Context, o *ordered, _ string) error {
			others := Numbered(strings.Repeat("t", 100), 300) // so many that the batch takes a connection of its own
			return o.tagged.InvalidateTag(ctx, append(others, "tenant:7")...)
		}},
	}
)

// timeOut makes a write whose command is held back. It fails at its deadline, or at RemoteTimeout.
func (o *ordered) timeOut(t *testing.T, w orderedWrite, deadline, hold time.Duration) {
	t.Helper()
	holdBack(o.server, w.command, hold)
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	if w.do(ctx, o, lateValue) == nil {
		t.Fatalf("%s has not timed out", w.name)
	}
}

// insist repeats a write until it succeeds.
func (o *ordered) insist(t *testing.T, w orderedWrite) {
	t.Helper()
	var err error
	for range 5 {
		if err = w.do(t.Context(), o, ownValue); err == nil {
			return
		}
	}
	t.Fatalf("%s keeps failing: %v", w.name, err)
}

// settled returns the item after all commands have arrived, or "".
func (o *ordered) settled(t *testing.T) string {
	t.Helper()
	time.Sleep(10 * time.Second)
	value, err := o.cache.Get(t.Context(), orderedKey, nearcache.Fresh())
	if !errors.Is(err, nearcache.ErrNotFound) {
		Check(t, err)
	}
	return value
}

// eachOrdered runs a test of two writes on each kind of cache, for a caller that leaves and for one that waits.
func eachOrdered(t *testing.T, first, second orderedWrite, want string) {
	for _, kind := range []struct{ tagged, loads bool }{{}, {tagged: true}, {loads: true}, {tagged: true, loads: true}} {
		if (first.tagged || second.tagged) && !kind.tagged {
			continue
		}
		for deadline, hold := range map[time.Duration]time.Duration{100 * time.Millisecond: overdue / 2, time.Hour: overdue} {
			RunVirtual(t, fmt.Sprintf("%s, %s, %+v, %v", first.name, second.name, kind, deadline), func(t *testing.T) {
				o := startOrdered(t, kind.tagged, kind.loads)
				o.timeOut(t, first, deadline, hold)
				o.insist(t, second)
				if got := o.settled(t); got != want && (got != "" || !kind.loads) { // a copy may be deleted
					t.Errorf("the item is %.20q, want %.20q", got, want)
				}
			})
		}
	}
}

func TestTimedOutWriteUndoesNoLaterValue(t *testing.T) {
	t.Parallel()
	for _, first := range slices.Concat(orderedValues, orderedDeletions, []orderedWrite{orderedTouch}) {
		for _, second := range orderedValues[:2] {
			eachOrdered(t, first, second, ownValue)
		}
	}
}

func TestTimedOutValueUndoesNoLaterDeletion(t *testing.T) {
	t.Parallel()
	for _, first := range orderedValues[:2] {
		for _, second := range orderedDeletions[:3] {
			eachOrdered(t, first, second, "")
		}
	}
}

// ErrPending promises that the node finishes the deletion, so its caller does not repeat it.
func TestPendingDeletionRemovesAnEarlierLateValue(t *testing.T) {
	t.Parallel()
	for _, deletion := range []orderedWrite{orderedDeletions[0], orderedDeletions[2]} {
		for _, tagged := range []bool{false, true} {
			RunVirtual(t, fmt.Sprint(deletion.name, ", tagged: ", tagged), func(t *testing.T) {
				o := startOrdered(t, tagged, false)
				holdBack(o.server, "SET", 2*overdue)
				brief, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
				defer cancel()
				if o.cache.Set(brief, orderedKey, ownValue) == nil {
					t.Fatal("Set has not timed out")
				}
				if err := deletion.do(t.Context(), o, ""); !errors.Is(err, nearcache.ErrPending) {
					t.Fatalf("got %v, want ErrPending", err)
				}
				Check(t, o.client.WaitPending(t.Context()))
				if _, err := o.cache.Get(t.Context(), orderedKey); !errors.Is(err, nearcache.ErrNotFound) {
					t.Errorf("after WaitPending, Get returns %v", err)
				}
			})
		}
	}
}

// The deletion of a tagged item is pending under the item's name, and stays so until the late value has arrived.
func TestTaggedDeletionBehindALateValueRemovesNoLaterValue(t *testing.T) {
	t.Parallel()
	for _, later := range orderedValues {
		RunVirtual(t, later.name, func(t *testing.T) {
			o := startOrdered(t, true, false)
			o.timeOut(t, orderedValues[0], 100*time.Millisecond, overdue/2)
			ended, cancel := context.WithCancel(t.Context())
			cancel()
			if err := o.cache.Delete(ended, orderedKey); !errors.Is(err, nearcache.ErrPending) {
				t.Fatalf("got %v, want ErrPending", err)
			}
			o.insist(t, later)
			if got := o.settled(t); got != ownValue {
				t.Errorf("the item is %.20q, want %.20q", got, ownValue)
			}
		})
	}
}

func TestDropInWriteWaitsForATimedOutInvalidation(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		client, redis := Wrapped(t, OptionsFor(server))
		holdBack(server, "DEL", overdue)
		if err := client.Invalidate(t.Context(), Prefix+"k"); !errors.Is(err, nearcache.ErrPending) {
			t.Fatalf("got %v, want ErrPending", err)
		}
		Check(t, redis.Do(t.Context(), redis.B().Set().Key(Prefix+"k").Value("new").Build()).Error())
		time.Sleep(10 * time.Second)
		if held, _ := Stored(t, server, Prefix+"k"); held != "new" {
			t.Errorf("Redis holds %q", held)
		}
	})
}

// With Store, Update replaces the item by a marker, which the node removes after a timeout.
func TestTimedOutMarkerOfUpdateRemovesNoLaterValue(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		store := func(context.Context, string, string) error { return nil }
		cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{Codec: nearcache.String(), Store: store})
		Check(t, cache.Set(t.Context(), "k", ownValue))
		Check(t, update(t.Context(), cache, "k", ownValue)) // Redis learns the scripts
		server.Observe(func(command []string) {
			// Only the compare-and-set of the value has the value as its first argument.
			if command[0] == "EVALSHA" && strings.Contains(command[4], ownValue) {
				time.Sleep(overdue)
			}
		})
		if update(t.Context(), cache, "k", "late") == nil {
			t.Fatal("Update has not timed out")
		}
		Check(t, cache.Set(t.Context(), "k", ownValue, nearcache.TTL(time.Minute)))
		time.Sleep(10 * time.Second)
		Want(t, cache, "k", ownValue)
	})
}

// writeAtRate starts a write in each interval, whether or not the earlier ones have returned. It returns how many of
// them have failed.
func writeAtRate(calls int, interval time.Duration, write func() error) int32 {
	var failed atomic.Int32
	var running sync.WaitGroup
	for range calls {
		running.Go(func() {
			if write() != nil {
				failed.Add(1)
			}
		})
		time.Sleep(interval)
	}
	running.Wait()
	return failed.Load()
}

// stall stops a server for a time, from now.
func stall(t *testing.T, server *Memory, length time.Duration) {
	Check(t, server.Pause())
	time.AfterFunc(length, func() { _ = server.Resume() }) // a Memory never fails to resume
}

func TestWritesOfABusyKeyRecoverFromAStall(t *testing.T) {
	t.Parallel()
	for name, write := range stringWrites {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			options := OptionsFor(server)
			OneConnection(&options)
			cache := StringCache(t, Open(t, options), absent)
			server.SetLatency(75 * time.Millisecond)
			stall(t, server, 2500*time.Millisecond)
			var failedLate atomic.Int32
			recovered := time.Now().Add(10 * time.Second)
			writeAtRate(400, 40*time.Millisecond, func() error {
				err := write(t.Context(), cache, "k", "v")
				if err != nil && time.Now().After(recovered) {
					failedLate.Add(1)
				}
				return err
			})
			if n := failedLate.Load(); n > 0 {
				t.Errorf("%d writes fail more than 7.5 s after the stall", n)
			}
		})
	}
}

func TestDeletionsAfterFailedWritesMerge(t *testing.T) {
	t.Parallel()
	for name, write := range stringWrites {
		RunVirtual(t, name, func(t *testing.T) {
			const calls, length = 1000, 2500 * time.Millisecond
			server := StartMemory(t)
			cache := StringCache(t, Open(t, OptionsFor(server)), absent)
			stall(t, server, length)
			failed := writeAtRate(calls, length/calls, func() error { return write(t.Context(), cache, "k", "v") })
			time.Sleep(10 * time.Second)
			if deletions := Calls(t, server, "del"); failed < calls/4 || deletions > 20 {
				t.Errorf("%d failed writes have caused %d deletions", failed, deletions)
			}
		})
	}
}

// A round trip takes more than a quarter of RemoteTimeout, although no command waits in a queue.
func TestDistantServerIsNotProbedForAnOverload(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		server.SetLatency(150 * time.Millisecond)
		cache := StringCache(t, Open(t, OptionsFor(server)), nil)
		set := func() error { return cache.Set(t.Context(), "k", "v") }
		pingsBeside := func(write func() error) int {
			before := Calls(t, server, "ping")
			if failed := writeAtRate(250, 40*time.Millisecond, write); failed > 0 {
				t.Fatalf("%d writes have failed", failed)
			}
			return Calls(t, server, "ping") - before
		}
		writeAtRate(50, 40*time.Millisecond, set) // these wait for dials
		if busy, idle := pingsBeside(set), pingsBeside(func() error { return nil }); busy > idle+16 {
			t.Errorf("250 writes cause %d PINGs, and an idle node sends %d", busy, idle)
		}
	})
}
