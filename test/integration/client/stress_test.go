package client_test

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A process that was stopped for longer than the staleness bound, and whose first act is a read, must not trust
// anything that one of its own timers has not yet had the time to correct.
func TestGuarantee1BoundedStalenessOfAFrozenClient(t *testing.T) {
	t.Parallel()
	for _, link := range []struct {
		name string
		hold []Flow
	}{
		{name: "pushes wait in the kernel"},
		{name: "pushes are lost", hold: WholeLink},
	} {
		t.Run(link.name, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, redistest.Config{})
			proxy := StartProxy(t, server)
			server.Do(t, "SET", Prefix+"k", "old")
			c := StartChild(t, proxy.Addr(), time.Second)
			Eventually(t, "L1 of the child serves", func() bool {
				c.Say(t, "get k")
				return Receive(t, "the child answers", c.Out) == "local old"
			})

			c.Signal(t, syscall.SIGSTOP)
			proxy.Hold(link.hold...)
			server.Do(t, "SET", Prefix+"k", "new")
			AwaitPast(time.Now().Add(Bound))
			c.Say(t, "get k") // it lies in the pipe when the process wakes up
			c.Signal(t, syscall.SIGCONT)

			if answer := Receive(t, "the child answers", c.Out); answer != "remote new" && answer != "local new" {
				t.Errorf("the child says %q after it was frozen for longer than its bound", answer)
			}
		})
	}
}

func TestGuarantee2FreshReadsAreLinearizable(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, "SET", Prefix+"k", "0")
	var acknowledged, sent atomic.Int64
	end := make(chan struct{})
	var writing, reading sync.WaitGroup
	for range 2 {
		outside := server.Client(t)
		writing.Go(func() {
			for !IsClosed(end) {
				sent.Add(1)
				version, err := outside.Do(t.Context(), outside.B().Incr().Key(Prefix+"k").Build()).AsInt64()
				if err != nil {
					t.Error(err)
					return
				}
				for {
					known := acknowledged.Load()
					if version <= known || acknowledged.CompareAndSwap(known, version) {
						break
					}
				}
			}
		})
	}
	for range 2 {
		client := Open(t, OptionsFor(server))
		cache := NewCache(t, client, nearcache.Config[int64]{})
		for reader := range 4 {
			reading.Go(func() {
				for range 50 {
					least := acknowledged.Load()
					var version int64
					var err error
					if reader == 0 {
						var items map[string]int64
						items, err = cache.GetMany(t.Context(), []string{"k"}, nearcache.Fresh())
						version = items["k"]
					} else {
						version, err = cache.Get(t.Context(), "k", nearcache.Fresh())
					}
					most := sent.Load()
					if err != nil || version < least || version > most {
						t.Errorf("version %d, %v: %d had been acknowledged before the read, %d been sent by its end", version, err, least, most)
						return
					}
				}
			})
		}
	}
	reading.Wait()
	close(end)
	writing.Wait()
}

// Two nodes write one key from several goroutines each. What the server carried out, in which order, comes from MONITOR; no
// read may return what lies before its reader's own last write.
func TestGuarantee3ReadYourWritesAmongWriters(t *testing.T) {
	t.Parallel()
	const goroutines, writes = 3, 40
	server := redistest.Start(t, redistest.Config{})
	monitor := startMonitor(t, server)

	type read struct{ own, got string }
	var mu sync.Mutex
	var reads []read
	var working sync.WaitGroup
	for node := range 2 {
		cache := StringCache(t, Open(t, OptionsFor(server)), nil)
		for writer := range goroutines {
			working.Go(func() {
				for i := range writes {
					own := fmt.Sprintf("%d-%d-%d", node, writer, i)
					if err := cache.Set(t.Context(), "k", own); err != nil {
						t.Error(err)
						return
					}
					for range 3 {
						got, err := cache.Get(t.Context(), "k")
						if err != nil {
							t.Error(err)
							return
						}
						mu.Lock()
						reads = append(reads, read{own, got})
						mu.Unlock()
					}
				}
			})
		}
	}
	working.Wait()

	order := monitor.sets(t, Prefix+"k", 2*goroutines*writes)
	for _, r := range reads {
		if order[r.got] < order[r.own] {
			t.Fatalf("after the write %q (number %d on the server) a read was given %q (number %d)", r.own, order[r.own], r.got, order[r.got])
		}
	}
}

// The source is slow, and an outside writer changes both it and Redis while it answers: the old way to poison a cache.
func TestGuarantee5StaleLoaderAgainstWriters(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	var database atomic.Int64
	outside := server.Client(t)
	var caches []*nearcache.Cache[int]
	for range 2 {
		caches = append(caches, NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[int]{
			Load: func(ctx context.Context, _ string) (int, error) {
				version := database.Load()
				return int(version), outside.Do(ctx, outside.B().Ping().Build()).Error() // the version ages for a round trip
			},
		}))
	}
	var working sync.WaitGroup
	end := make(chan struct{})
	for _, cache := range caches {
		for range 3 {
			working.Go(func() {
				for !IsClosed(end) {
					if _, err := cache.Get(t.Context(), "k"); err != nil {
						t.Error(err)
						return
					}
					_ = outside.Do(t.Context(), outside.B().Ping().Build()) // keeps the pace of the writer
				}
			})
		}
	}
	for i := range 100 {
		version := database.Add(1)
		var err error
		if i%2 == 0 {
			err = outside.Do(t.Context(), outside.B().Del().Key(Prefix+"k").Build()).Error()
		} else {
			err = outside.Do(t.Context(), outside.B().Set().Key(Prefix+"k").Value(strconv.FormatInt(version, 10)).Build()).Error()
		}
		Check(t, err)
		for _, cache := range caches {
			if got := Get(t, cache, "k", nearcache.Fresh()); int64(got) < version {
				t.Fatalf("a fresh read was given version %d after version %d had replaced it in the source and in Redis", got, version)
			}
		}
	}
	close(end)
	working.Wait()
}
