package outage_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A countingNode holds a long text under "k" in L1, and counts how often its codec decodes.
type countingNode struct {
	redis   *Memory
	client  *nearcache.Client
	cache   *nearcache.Cache[string]
	source  *Source
	decodes atomic.Int64
}

var longText = strings.Repeat("old ", 1000)

func newCountingNode(t *testing.T, config nearcache.Config[string]) *countingNode {
	t.Helper()
	n := &countingNode{redis: StartMemory(t), source: NewSource(map[string]string{"k": longText})}
	n.client = Open(t, OptionsFor(n.redis))
	config.Load, config.Codec = n.source.Load, nearcache.String()
	config.Codec.Decode = func(data []byte) (string, error) {
		n.decodes.Add(1)
		return string(data), nil
	}
	n.cache = NewCache(t, n.client, config)
	Warm(t, n.cache, "k", longText)
	n.decodes.Store(0)
	return n
}

func (n *countingNode) freeze(t *testing.T, which memory.Connections) {
	n.redis.Freeze(which)
	t.Cleanup(func() { n.redis.Freeze(memory.None) })
	Eventually(t, "L1 is unconfirmed", func() bool { return !InLocal(n.cache, "k") })
}

func (n *countingNode) hasDecoded(t *testing.T, want int64) {
	t.Helper()
	if got := n.decodes.Load(); got != want {
		t.Errorf("the codec has decoded %d times, want %d", got, want)
	}
}

func TestUnchangedValueIsNotDecodedAgain(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*testing.T, *countingNode){
		"late heartbeats": func(t *testing.T, n *countingNode) {
			n.freeze(t, memory.Links)
			Want(t, n.cache, "k", longText)
		},
		"a refill": func(t *testing.T, n *countingNode) {
			n.freeze(t, memory.Links)
			AwaitDown(t, n.client)
			n.redis.Freeze(memory.None)
			Eventually(t, "the refill", func() bool { return n.client.Stats().Losses.Refilled == 1 })
		},
		"a long hang": func(t *testing.T, n *countingNode) {
			n.freeze(t, memory.All)
			for range 10 {
				Want(t, n.cache, "k", longText)
				time.Sleep(3 * time.Second)
			}
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			n := newCountingNode(t, nearcache.Config[string]{})
			before := n.cache.Explain(t.Context(), "k").Local.Cost
			fault(t, n)
			n.redis.Freeze(memory.None)
			AwaitReady(t, n.client)
			Want(t, n.cache, "k", longText)
			time.Sleep(time.Second) // for a heartbeat
			Want(t, n.cache, "k", longText)
			n.hasDecoded(t, 0)
			if after := n.cache.Explain(t.Context(), "k").Local.Cost; after != before {
				t.Errorf("L1 charges %d bytes, and before %d", after, before)
			}
		})
	}
}

// The tests below are the victims: L1 holds a former value that a reader must not get.

func TestValueThatChangesDuringAFaultIsDecoded(t *testing.T) {
	t.Parallel()
	changed := longText[:len(longText)-1] + "!"
	RunVirtual(t, "in the database", func(t *testing.T) {
		n := newCountingNode(t, nearcache.Config[string]{})
		n.freeze(t, memory.All)
		for _, value := range []string{changed, longText, changed} {
			n.source.Set("k", value)
			Want(t, n.cache, "k", value)
			time.Sleep(2 * time.Second)
		}
		n.source.Delete("k")
		if _, err := n.cache.Get(t.Context(), "k"); err == nil {
			t.Error("the deleted item is served")
		}
		time.Sleep(2 * time.Second)
		n.source.Set("k", changed)
		Want(t, n.cache, "k", changed)
	})
	RunVirtual(t, "in Redis", func(t *testing.T) {
		n := newCountingNode(t, nearcache.Config[string]{})
		n.freeze(t, memory.Links)
		n.redis.Do(t, "SET", Prefix+"k", changed)
		Want(t, n.cache, "k", changed)
	})
}

// A program can still replace a value that a reader has modified by mistake.
func TestReadsThatAvoidL1DecodeTheirOwnValue(t *testing.T) {
	t.Parallel()
	for name, read := range map[string]func(*testing.T, *countingNode){
		"BypassL1": func(t *testing.T, n *countingNode) { Want(t, n.cache, "k", longText, nearcache.BypassL1) },
		"after LocalTTL": func(t *testing.T, n *countingNode) {
			time.Sleep(2 * time.Second)
			Want(t, n.cache, "k", longText)
		},
		"Update": func(t *testing.T, n *countingNode) {
			_, _ = n.cache.Update(t.Context(), "k", func(string, bool) (string, error) { return "", context.Canceled })
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			n := newCountingNode(t, nearcache.Config[string]{LocalTTL: 2 * time.Second})
			read(t, n)
			n.hasDecoded(t, 1)
		})
	}
}

func TestFormerValueSharesNoMemoryWithItsLoader(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		redis := StartMemory(t)
		client := Open(t, OptionsFor(redis))
		buffer := make([]byte, 0, 64)
		cache := NewCache(t, client, nearcache.Config[[]byte]{
			Codec: nearcache.Bytes(),
			Load:  func(_ context.Context, key string) ([]byte, error) { return append(buffer[:0], key...), nil },
		})
		Get(t, cache, "a")
		redis.Freeze(memory.All)
		AwaitDown(t, client)
		Get(t, cache, "a")
		time.Sleep(2 * time.Second)
		Get(t, cache, "b")
		redis.Freeze(memory.None)
		AwaitReady(t, client)
		if got := string(Get(t, cache, "a")); got != "a" {
			t.Errorf("got %q", got)
		}
	})
}
