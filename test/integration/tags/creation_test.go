package tags_test

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// trackingModes are the ways in which Redis tells a node about writes.
var trackingModes = map[string]func(*nearcache.Options){"prefixes": func(*nearcache.Options) {}, "keys": TrackKeys}

// A taggedRead reads items of the tag "tenant:7", and expects each at a version of their source.
type taggedRead struct {
	keys []string
}

var taggedReads = map[string]taggedRead{"Get": {[]string{"7/1"}}, "GetMany": {[]string{"7/1", "7/2", "7/3"}}}

func (r taggedRead) want(t *testing.T, tagged *nearcache.Tagged[string], version string) {
	t.Helper()
	if len(r.keys) == 1 {
		WantTagged(t, tagged, r.keys[0], version+" "+r.keys[0])
		return
	}
	items, err := tagged.GetMany(t.Context(), r.keys)
	for _, key := range r.keys {
		if err != nil || items[key] != version+" "+key {
			t.Errorf("%q is %q, %v; want version %s", key, items[key], err, version)
		}
	}
}

// A pair is two nodes with one source. Only mine uses the route of the server, so its faults leave theirs alone.
type pair struct {
	taggedRead
	server       *Memory
	source       Versions
	mine, theirs *nearcache.Tagged[string]
}

// runPairs runs a test in virtual time for each tracking mode and each kind of read.
func runPairs(t *testing.T, body func(*testing.T, *pair)) {
	t.Parallel()
	for mode, track := range trackingModes {
		for name, read := range taggedReads {
			RunVirtual(t, mode+"/"+name, func(t *testing.T) {
				p := &pair{taggedRead: read, server: StartMemory(t)}
				open := func(route *memory.Route) *nearcache.Tagged[string] {
					options := OptionsFor(p.server)
					options.Redis.DialCtxFn = route.Option().DialCtxFn
					track(&options)
					return NewTagged(t, Open(t, options), nearcache.Config[string]{Load: p.source.Load})
				}
				other := p.server.Server.NewRoute()
				other.SetLatency(10 * time.Microsecond)
				p.mine, p.theirs = open(p.server.Route), open(other)
				body(t, p)
			})
		}
	}
}

// beforeSet runs do once, before the server executes mine's first SET of a key with a prefix. Later ones wait for it.
func (p *pair) beforeSet(prefix string, do func()) (ran *atomic.Bool) {
	ran = new(atomic.Bool)
	done := make(chan struct{})
	p.server.Observe(func(command []string) {
		if command[0] != "SET" || !strings.HasPrefix(command[1], Prefix+prefix) {
			return
		}
		if ran.CompareAndSwap(false, true) {
			do()
			close(done)
		}
		<-done
	})
	return ran
}

func (p *pair) wantOneLoadEach(t *testing.T) {
	t.Helper()
	if loads := p.source.Loads.Load(); loads != int64(len(p.keys)) {
		t.Errorf("%d loads of %d keys", loads, len(p.keys))
	}
}

func TestNodesThatCreateAGenerationTogetherLoadOnce(t *testing.T) {
	runPairs(t, func(t *testing.T, p *pair) {
		var reading sync.WaitGroup
		for _, tagged := range []*nearcache.Tagged[string]{p.mine, p.theirs, p.mine, p.theirs} {
			reading.Go(func() { p.want(t, tagged, "0") })
		}
		reading.Wait()
		p.wantOneLoadEach(t)
	})
}

// Another node loads the items while this one is about to create their generation, or to lease them without a fetch.
func TestOvertakenCreatorReadsWhatRedisHolds(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		before string
		full   bool
	}{
		"creation": {"tag:", false}, "creation, then full": {"tag:", true},
		"lease": {"item:", false}, "lease, then full": {"item:", true},
	} {
		t.Run(name, func(t *testing.T) {
			runPairs(t, func(t *testing.T, p *pair) {
				ran := p.beforeSet(c.before, func() {
					p.want(t, p.theirs, "0")
					p.server.Server.SetFull(c.full)
				})
				p.want(t, p.mine, "0")
				if !ran.Load() {
					t.Error("the node was not overtaken")
				}
				p.wantOneLoadEach(t)
			})
		})
	}
}

func TestCreatorLoadsWhenRedisHasBecomeFull(t *testing.T) {
	runPairs(t, func(t *testing.T, p *pair) {
		p.beforeSet("item:", func() { p.server.Server.SetFull(true) })
		p.want(t, p.mine, "0")
		p.wantOneLoadEach(t)
	})
}

// The load of a creator has not fetched its keys, and so has not registered them. Later changes end it all the same.
func TestChangesEndTheLoadOfACreator(t *testing.T) {
	t.Parallel()
	for mode, track := range trackingModes {
		for name, change := range map[string]func(context.Context, *nearcache.Tagged[string]) error{
			"Delete":        func(ctx context.Context, c *nearcache.Tagged[string]) error { return c.Delete(ctx, "7/1") },
			"InvalidateTag": func(ctx context.Context, c *nearcache.Tagged[string]) error { return c.InvalidateTag(ctx, "tenant:7") },
		} {
			RunVirtual(t, mode+"/"+name, func(t *testing.T) {
				options := OptionsFor(StartMemory(t))
				track(&options)
				source, loaded := new(Versions), NewCheckpoint(t)
				config := nearcache.Config[string]{Load: func(ctx context.Context, key string) (string, error) {
					defer loaded.Pass()
					return source.Load(ctx, key)
				}}
				mine, theirs := NewTagged(t, Open(t, options), config), NewTagged(t, Open(t, options), config)
				loaded.Arm()
				var reading sync.WaitGroup
				reading.Go(func() { _, _ = mine.Get(t.Context(), "7/1") })
				Receive(t, "the first load", loaded.Reached)
				source.Now.Store(1)
				Check(t, change(t.Context(), theirs))
				AwaitPast(time.Now().Add(nearcache.DefaultMaxStaleness))
				reading.Go(func() { WantTagged(t, mine, "7/1", "1 7/1") })
				time.Sleep(time.Millisecond) // the second read would have joined the first by now
				loaded.Release()
				reading.Wait()
				WantTagged(t, theirs, "7/1", "1 7/1")
			})
		}
	}
}

// A node that has never seen a tag must not write before it reads.
func TestTaggedReadsNeedNoWrite(t *testing.T) {
	t.Parallel()
	for fault, commands := range map[string][2][]string{
		"full":   {{"CONFIG", "SET", "maxmemory", "1"}, {"CONFIG", "SET", "maxmemory", "0"}},
		"paused": {{"CLIENT", "PAUSE", "600000", "WRITE"}, {"CLIENT", "UNPAUSE"}},
	} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, redistest.Config{})
			source := new(Versions)
			config := nearcache.Config[string]{Load: source.Load}
			taggedReads["GetMany"].want(t, NewTagged(t, Open(t, OptionsFor(server)), config), "0")
			source.Now.Store(1) // a load would show
			var reads []func()
			for _, track := range trackingModes {
				for _, read := range taggedReads {
					options := OptionsFor(server)
					track(&options)
					tagged := NewTagged(t, Open(t, options), config)
					reads = append(reads, func() { read.want(t, tagged, "0") })
				}
			}
			server.Do(t, commands[0]...)
			defer server.Do(t, commands[1]...)
			for _, read := range reads {
				read()
			}
		})
	}
}

func TestGenerationOfAnotherTypeFailsTheRead(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, "HSET", Prefix+"tag:tenant:7", "field", "value")
	for _, track := range trackingModes {
		options := OptionsFor(server)
		track(&options)
		tagged := NewTagged(t, Open(t, options), nearcache.Config[string]{Load: new(Versions).Load})
		for range 2 { // the second read must not find a not-found result in L1
			_, err := tagged.Get(t.Context(), "7/1")
			Mentions(t, err, "hash")
		}
	}
}
