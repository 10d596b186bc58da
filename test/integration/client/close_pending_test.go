package client_test

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A worker is a node with both kinds of caches.
type worker struct {
	client *nearcache.Client
	plain  *nearcache.Cache[string]
	tagged *nearcache.Tagged[string]
}

// startWorker opens a node that the test closes itself. With a network, the node has RequireBus.
func startWorker(t *testing.T, server *Memory, network *broadcast.Network, source *Source) worker {
	options := OptionsFor(server)
	if network != nil {
		bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()})
		Check(t, err)
		t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
		options.Bus, options.Tracking = bus, nearcache.RequireBus
	}
	client := Open(t, options)
	config := nearcache.Config[string]{Name: "tagged", Prefix: Prefix + "t:", Load: source.Load}
	tagged, err := nearcache.NewTagged(client, config, Tenants) // the harness would replace the prefix
	Check(t, err)
	return worker{
		client: client,
		plain:  NewCache(t, client, nearcache.Config[string]{Name: "plain", Prefix: Prefix + "p:", Load: source.Load}),
		tagged: tagged,
	}
}

func endedContext(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	return ctx
}

// The process exits right after Close, so nothing that the node sends later counts.
func TestCloseWithAnEndedContextDelivers(t *testing.T) {
	const key = "7/k"
	writes := map[string]struct {
		tagged bool
		do     func(context.Context, worker) error
	}{
		"a key":        {false, func(ctx context.Context, w worker) error { return w.plain.Delete(ctx, key) }},
		"a prefix":     {false, func(ctx context.Context, w worker) error { return w.client.InvalidatePrefix(ctx, Prefix+"p:") }},
		"a tagged key": {true, func(ctx context.Context, w worker) error { return w.tagged.Delete(ctx, key) }},
		"a tagged Set": {true, func(ctx context.Context, w worker) error { return w.tagged.Set(ctx, key, "new") }},
		"a tag":        {true, func(ctx context.Context, w worker) error { return w.tagged.InvalidateTag(ctx, Tenants(key)...) }},
	}
	for name, write := range writes {
		for _, closed := range []string{"client", "cache"} {
			for _, cause := range []string{"a signal", "an outage", "a signal with RequireBus"} {
				RunVirtual(t, name+", "+closed+", after "+cause, func(t *testing.T) {
					source, server := NewSource(map[string]string{key: "old"}), StartMemory(t)
					var network *broadcast.Network
					if cause == "a signal with RequireBus" {
						network = broadcast.NewNetwork(broadcast.NetworkOptions{})
					}
					reader, writer := startWorker(t, server, network, source), startWorker(t, server, network, source)
					Acquaint(t)
					read, closeCache := reader.plain.Get, writer.plain.Close
					if write.tagged {
						read, closeCache = reader.tagged.Get, writer.tagged.Close
					}
					for range 2 { // the second read fills L1
						_, err := read(t.Context(), key)
						Check(t, err)
					}
					source.Set(key, "new")
					ended := endedContext(t)
					if cause == "an outage" {
						server.Server.SetLoading(true)
					}
					if err := write.do(ended, writer); !errors.Is(err, nearcache.ErrPending) {
						t.Fatalf("the write returned %v", err)
					}
					if cause == "an outage" {
						time.Sleep(1200 * time.Millisecond) // the node is in its longest pause
						server.Server.SetLoading(false)
					}
					if closed == "client" {
						_ = writer.client.Close(ended) // it may report the write as cancelled
					} else {
						Check(t, closeCache(ended))
					}
					if left := writer.client.Health().Undelivered; left.Keys+left.Prefixes > 0 {
						t.Errorf("Close has left %+v", left)
					}
					if got, err := read(t.Context(), key, nearcache.Fresh()); got != "new" || err != nil {
						t.Errorf("another node reads %q, %v", got, err)
					}
				})
			}
		}
	}
}

func TestTheLastAttemptOfCloseIsBrief(t *testing.T) {
	for name, c := range map[string]struct {
		fault func(*Memory)
		limit time.Duration
	}{
		"refused": {(*Memory).Kill, nearcache.DefaultRemoteTimeout / 2},
		"frozen":  {func(m *Memory) { m.Freeze(memory.All) }, nearcache.DefaultRemoteTimeout},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server, ended := StartMemory(t), endedContext(t)
			w := startWorker(t, server, nil, NewSource(nil))
			c.fault(server)
			defer server.Freeze(memory.None)
			Mentions(t, w.tagged.Delete(ended, "7/k"), "pending")
			Mentions(t, w.tagged.InvalidateAll(ended), "pending")
			began := time.Now()
			Check(t, w.tagged.Close(ended))
			if took := time.Since(began); took > c.limit {
				t.Errorf("Tagged.Close took %v", took)
			}
			began = time.Now()
			Mentions(t, w.client.Close(ended), "still pending")
			if took := time.Since(began); took > c.limit {
				t.Errorf("Client.Close took %v", took)
			}
		})
	}
}

func TestCloseCountsTheLossesOfEachCache(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, ended := StartMemory(t), endedContext(t)
		w := startWorker(t, server, nil, NewSource(nil))
		server.Kill()
		Mentions(t, w.plain.Invalidate(ended, Numbered("k", 2000)...), "pending")
		Mentions(t, w.tagged.Invalidate(ended, "7/k"), "pending")
		Mentions(t, w.client.InvalidatePrefix(ended, Prefix+"old:"), "pending")
		Mentions(t, w.client.Invalidate(ended, Prefix+"other"), "pending")
		err := w.client.Close(ended)
		Mentions(t, err, `2000 of the cache "plain"`, `1 of the cache "tagged", such as ["test:t:7/k"]`,
			`1 outside the open caches, such as ["test:other"]`, `all keys under ["test:old:"]`)
		if named := strings.Count(err.Error(), Prefix+"p:"); named != 10 {
			t.Errorf("the error names %d keys of one cache: %v", named, err)
		}
	})
}

// An operator passes the keys in the error to another node.
func TestInvalidateAcceptsWhatCloseNames(t *testing.T) {
	const key = "7/k"
	for name, lose := range map[string]func(context.Context, worker) error{
		"an item":   func(ctx context.Context, w worker) error { return w.tagged.Invalidate(ctx, key) },
		"a tag":     func(ctx context.Context, w worker) error { return w.tagged.InvalidateTag(ctx, Tenants(key)...) },
		"all items": func(ctx context.Context, w worker) error { return w.tagged.InvalidateAll(ctx) },
		"an item of a closed cache": func(ctx context.Context, w worker) error {
			return errors.Join(w.tagged.Invalidate(ctx, key), w.tagged.Close(ctx))
		},
		"an item of an unopened cache": func(ctx context.Context, w worker) error {
			return errors.Join(w.tagged.Close(ctx), w.client.Invalidate(ctx, Prefix+"t:"+key))
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			source, server, ended := NewSource(map[string]string{key: "old"}), StartMemory(t), endedContext(t)
			operator, writer := startWorker(t, server, nil, source), startWorker(t, server, nil, source)
			wantRow := func(want string) {
				t.Helper()
				if got, err := operator.tagged.Get(t.Context(), key, nearcache.Fresh()); got != want || err != nil {
					t.Fatalf("got %q, %v, want %q", got, err, want)
				}
			}
			wantRow("old")
			time.Sleep(time.Second) // the load is stored in the background
			source.Set(key, "new")
			server.Server.SetLoading(true)
			Mentions(t, lose(ended, writer), "pending")
			lost := writer.client.Close(ended)
			Mentions(t, lost, "still pending")
			time.Sleep(5 * time.Second)
			server.Server.SetLoading(false)
			wantRow("old")

			for _, named := range regexp.MustCompile(`"(test:[^"]*)"`).FindAllStringSubmatch(lost.Error(), -1) {
				if strings.Contains(named[1], `\x00`) {
					t.Errorf("an internal name: %v", lost)
				}
				Check(t, operator.client.Invalidate(t.Context(), named[1]))
			}
			wantRow("new")
		})
	}
}
