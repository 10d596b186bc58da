package outage_test

import (
	"context"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

const snapshotLog = "Redis has restarted from a snapshot"

// awaitTwoChecks returns when the node's periodic check of the server has run completely since the call. Each check
// tests a refused operation again, so two such tests enclose one.
func awaitTwoChecks(t *testing.T, server *redistest.Server, cache *nearcache.Cache[string]) {
	t.Helper()
	server.Do(t, "CONFIG", "SET", "min-replicas-to-write", "1")
	Eventually(t, "Redis refuses a write", func() bool {
		err := cache.Set(t.Context(), "refused", "v")
		return err != nil && strings.Contains(err.Error(), "NOREPLICAS")
	})
	before := Rejected(t, server, "set")
	Eventually(t, "two more checks", func() bool { return Rejected(t, server, "set") >= before+2 })
	server.Do(t, "CONFIG", "SET", "min-replicas-to-write", "0")
	Eventually(t, "Redis accepts the write", func() bool { return cache.Set(t.Context(), "refused", "v") == nil })
}

func TestWhichRestartsGetTheSnapshotWarning(t *testing.T) {
	t.Parallel()
	crash := func(t *testing.T, server *redistest.Server, _ *redistest.Name) *redistest.Server {
		server.Kill()
		Check(t, server.Restart(t.Context()))
		return server
	}
	for name, test := range map[string]struct {
		config   redistest.Config
		load     func(context.Context, string) (string, error)
		event    func(*testing.T, *redistest.Server, *redistest.Name) *redistest.Server
		warnings int
	}{
		"a crash":             {load: FromSource, event: crash, warnings: 1},
		"no loader":           {event: crash},
		"an append-only file": {config: redistest.Config{Persistent: true}, load: FromSource, event: crash},
		"an empty restart": {load: FromSource, event: func(t *testing.T, s *redistest.Server, _ *redistest.Name) *redistest.Server {
			Check(t, s.RestartEmpty(t.Context()))
			return s
		}},
		"a promoted replica": {load: FromSource, event: func(t *testing.T, s *redistest.Server, name *redistest.Name) *redistest.Server {
			replica := redistest.StartReplica(t, s, redistest.Config{})
			s.Kill()
			replica.Do(t, "REPLICAOF", "NO", "ONE")
			name.Lead(replica)
			return replica
		}},
		// The same counters are left by a replica that has restarted, and has resumed an idle replication.
		"a promoted replica that has received nothing": {load: FromSource, event: func(t *testing.T, s *redistest.Server, name *redistest.Name) *redistest.Server {
			replica := redistest.StartReplica(t, s, redistest.Config{})
			s.Kill()
			Eventually(t, "the replica has lost its primary", func() bool {
				return redistest.InfoField(Text(t, replica, "INFO", "replication"), "master_link_status") == "down"
			})
			replica.Do(t, "CONFIG", "RESETSTAT")
			replica.Do(t, "REPLICAOF", "NO", "ONE")
			name.Lead(replica)
			return replica
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, test.config)
			address, logs := redistest.StartName(t, server), new(Logs)
			open := func() *nearcache.Cache[string] {
				options := OptionsFor(address)
				options.Logger = logs.Logger()
				client := Open(t, options)
				NewTagged(t, client, nearcache.Config[string]{Name: "tagged", Prefix: Prefix + "tagged:"})
				return NewCache(t, client, nearcache.Config[string]{Name: "items", Prefix: Prefix + "items:", Load: test.load})
			}
			cache := open()
			Check(t, cache.Set(t.Context(), "k", "saved"))
			server.Do(t, "SAVE")
			if test.config.Persistent {
				server.Do(t, "BGREWRITEAOF")
				Eventually(t, "the file begins with a snapshot", func() bool {
					return redistest.InfoField(Text(t, server, "INFO", "persistence"), "aof_rewrite_in_progress") == "0"
				})
			}

			server = test.event(t, server, address)
			want := test.warnings
			if !server.Version().AtLeast(7, 0) {
				want = 0
			}
			awaitTwoChecks(t, server, cache)
			awaitTwoChecks(t, server, open()) // a node that opens afterwards stays silent
			if got := strings.Count(logs.String(), snapshotLog); got != want {
				t.Errorf("%d warnings, want %d:\n%s", got, want, logs)
			}
			if _, kept := Stored(t, server, Prefix+"items:k"); !kept && test.warnings > 0 {
				t.Error("the node has deleted a value")
			}
		})
	}
}

// awaitNextSecond returns when a server that starts now has a later start than this one.
func awaitNextSecond(t *testing.T, server *redistest.Server) {
	t.Helper()
	Eventually(t, "the server is in its second second", func() bool {
		return redistest.InfoField(Text(t, server, "INFO", "server"), "uptime_in_seconds") != "0"
	})
}

// A node that starts after the event reads an item that was loaded before it, and one that only Redis holds.
func TestWhichServersAreTrusted(t *testing.T) {
	t.Parallel()
	restart := func(t *testing.T, server *redistest.Server) *redistest.Server {
		server.Kill()
		Check(t, server.Restart(t.Context()))
		return server
	}
	promote := func(t *testing.T, server *redistest.Server) *redistest.Server {
		replica := redistest.StartReplica(t, server, redistest.Config{})
		replica.Do(t, "REPLICAOF", "NO", "ONE")
		return replica
	}
	for name, test := range map[string]struct {
		config redistest.Config
		event  func(*testing.T, *redistest.Server) *redistest.Server
		want   string
	}{
		"a snapshot":          {event: restart, want: "loaded again"},
		"an append-only file": {config: redistest.Config{Persistent: true}, event: restart, want: "loaded"},
		"a promoted replica":  {event: promote, want: "loaded"},
		"an operator's REPLICAOF NO ONE after a crash": {want: "loaded again",
			event: func(t *testing.T, server *redistest.Server) *redistest.Server {
				restart(t, server).Do(t, "REPLICAOF", "NO", "ONE")
				return server
			}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, test.config)
			client := Open(t, OptionsFor(server))
			before := StringCache(t, client, Always("loaded"))
			Want(t, before, "row", "loaded")
			Check(t, StringCache(t, Open(t, OptionsFor(server)), nil).Set(t.Context(), "cart", "written"))
			CloseNode(t, client)
			server.Do(t, "SAVE")
			awaitNextSecond(t, server)

			after := StringCache(t, Open(t, OptionsFor(test.event(t, server))), Always("loaded again"))
			Want(t, after, "row", test.want)
			Want(t, after, "cart", "written")
		})
	}
}
