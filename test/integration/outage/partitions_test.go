package outage_test

import (
	"context"
	"crypto/tls"
	"maps"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const sampleCommand = "INFO replication"

// countCommands returns a function that counts the nodes' commands since its last call, by name.
func (f *failoverFleet) countCommands() (take func() map[string]int) {
	var mu sync.Mutex
	counts := make(map[string]int)
	f.server.Observe(func(command []string) {
		name := command[0]
		if name == "INFO" {
			name = strings.Join(command, " ")
		}
		mu.Lock()
		defer mu.Unlock()
		counts[name]++
	})
	return func() map[string]int {
		mu.Lock()
		defer mu.Unlock()
		defer clear(counts)
		return maps.Clone(counts)
	}
}

func TestAPrimaryThatIsCutOffFromItsReplica(t *testing.T) {
	t.Parallel()
	promote, restart := (*memory.Server).Promote, (*memory.Server).Restart
	cases := []struct {
		name              string
		link              memory.ReplicaLink
		lasts             time.Duration
		replace           func(*memory.Server, memory.Snapshot)
		repeated, dropped int
	}{
		{"a stalled replica takes over", memory.Stalled, 15 * time.Second, promote, 1, 0},
		{"a detached replica takes over", memory.Detached, 4 * time.Minute, promote, 1, 0},
		{"it takes over too late", memory.Detached, 6 * time.Minute, promote, 0, 1},
		{"a restart within 10 s", memory.Detached, 9 * time.Second, restart, 1, 0},
		{"a later restart", memory.Detached, 15 * time.Second, restart, 0, 0},
		{"a restart after the limit", memory.Detached, 6 * time.Minute, restart, 0, 0},
	}
	for _, c := range cases {
		RunVirtual(t, c.name, func(t *testing.T) {
			f := newFailoverFleet(t, "k")
			cache := NewCache(t, f.writer, f.config())
			Want(t, cache, "k", "old")
			lagging := f.replica()
			f.server.Server.SetReplicaLink(c.link)
			Check(t, cache.Delete(t.Context(), "k"))
			time.Sleep(c.lasts)
			c.replace(f.server.Server, lagging)
			f.settle(t)
			f.wantRepeated(t, c.repeated)
			f.wantLogged(t, droppedLog, c.dropped)
		})
	}
}

// One replica is stalled, and another one takes over. Its offset spares the deletions that it has received.
func TestALongLossRepeatsOnlyWhatTheSuccessorLacks(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFailoverFleet(t, "replicated", "lost")
		cache := NewCache(t, f.writer, f.config())
		Want(t, cache, "replicated", "old")
		Want(t, cache, "lost", "old")
		f.server.Server.SetReplicaLink(memory.Stalled)
		f.commit("new", "replicated", "lost")
		Check(t, cache.Delete(t.Context(), "replicated"))
		f.server.Do(t, "SET", Prefix+"replicated", "another writer's")
		time.Sleep(2 * time.Second)
		successor := f.replica()
		Check(t, cache.Delete(t.Context(), "lost"))
		time.Sleep(time.Minute)

		f.promote(t, successor)
		Want(t, cache, "replicated", "another writer's")
		Want(t, cache, "lost", "new")
	})
}

func TestSamplingEndsAfterAReplicaHasStalled(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*memory.Server){
		"it catches up":    func(s *memory.Server) { s.SetReplicaLink(memory.InSync) },
		"it never returns": func(*memory.Server) { time.Sleep(5 * time.Minute) },
	} {
		RunVirtual(t, name, func(t *testing.T) {
			f := newFailoverFleet(t)
			f.server.Do(t, "SET", Prefix+"k", "old")
			f.server.Server.SetReplicaLink(memory.Stalled)
			Check(t, NewCache(t, f.writer, f.config()).Delete(t.Context(), "k"))
			time.Sleep(15 * time.Second)
			end(f.server.Server)
			time.Sleep(2 * time.Second)

			commands := f.countCommands()
			time.Sleep(5 * time.Second)
			if n := commands()[sampleCommand]; n != 0 {
				t.Errorf("an idle node sent %d samples", n)
			}
			f.promote(t, f.replica())
			f.wantLogged(t, droppedLog, 0)
		})
	}
}

func TestNoFurtherCommandWhileReplicasKeepUp(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFailoverFleet(t)
		cache := NewCache(t, f.writer, f.writeThrough())
		write := func() {
			Check(t, cache.Set(t.Context(), "stored", "new"))
			Check(t, cache.Delete(t.Context(), "deleted"))
		}
		write() // loads the script
		time.Sleep(time.Minute)
		commands := f.countCommands()
		time.Sleep(time.Minute)
		idle := commands()

		for range 100 {
			write()
		}
		time.Sleep(time.Minute)
		further := commands()
		maps.DeleteFunc(further, func(name string, n int) bool {
			return idle[name] > 0 && n <= idle[name]+idle[name]/10 // heartbeats, whose phase varies
		})
		if n := further[sampleCommand]; n < 10 || n > 11 {
			t.Errorf("%d samples, want one a second for 10 s", n)
		}
		delete(further, sampleCommand)
		if want := map[string]int{"SET": 100, "EVALSHA": 100, "DEL": 100}; !maps.Equal(further, want) {
			t.Errorf("the writes cost %v, want %v; idle nodes send %v", further, want, idle)
		}
	})
}

func TestAPrimaryThatReturns(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f, second := &failoverFleet{server: StartMemory(t), source: NewSource(map[string]string{})}, StartMemory(t)
		var primary atomic.Pointer[Memory]
		primary.Store(f.server)
		options := OptionsFor(f.server)
		options.Redis.DialCtxFn = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
			return primary.Load().Dial()
		}
		f.open(t, options)
		handOver := func(to *Memory) {
			primary.Swap(to).Cut(memory.All)
			f.settle(t)
		}
		cache := NewCache(t, f.writer, f.config())
		Check(t, cache.Delete(t.Context(), "earlier"))
		handOver(second)
		handOver(f.server)
		f.wantRepeated(t, 2) // once for each failover

		commands := f.countCommands()
		Check(t, cache.Delete(t.Context(), "k"))
		time.Sleep(3 * time.Second)
		if sent := commands(); sent["DEL"] != 1 || sent[sampleCommand] < 2 {
			t.Errorf("the node sent %v, want one DEL, and a sample each second", sent)
		}

		// The next failover still repeats the new deletion.
		second.Do(t, "SET", Prefix+"k", "old")
		f.commit("new", "k")
		handOver(second)
		Want(t, cache, "k", "new", nearcache.Fresh())
		f.wantLogged(t, repeatedLog, 3)
	})
}
