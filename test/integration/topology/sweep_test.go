package topology_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/relay"
	"github.com/go-nearcache/nearcache/internal/extension"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A sweepCluster has keys on the primary that Clear scans last.
type sweepCluster struct {
	*ClusterNode
	first, last *redistest.Server
	slot        int // has all keys
}

// fill stores enough keys for several batches, in one slot of the last primary.
func (c *sweepCluster) fill(t *testing.T) {
	t.Helper()
	Check(t, c.AwaitStable(t.Context()))
	for i := 0; ; i++ {
		if tag := fmt.Sprintf("{%d}", i); c.OwnerOf(t, tag) == c.last {
			c.slot = c.SlotOf(t, tag)
			command := []string{"MSET"}
			for _, key := range Numbered(Prefix+tag, 2000) {
				command = append(command, key, "old")
			}
			c.last.Do(t, command...)
			return
		}
	}
}

func (c *sweepCluster) wantEmpty(t *testing.T) {
	t.Helper()
	for _, s := range c.Nodes() {
		if n := CountKeys(t, s); n > 0 {
			t.Errorf("%s still has %d keys", s.Addr(), n)
		}
	}
}

// open begins a migration, and moves the keys.
func (c *sweepCluster) open(t *testing.T, to *redistest.Server) {
	t.Helper()
	from, err := c.BeginMigration(t.Context(), c.slot, to)
	Check(t, err)
	Check(t, c.MigrateKeys(t.Context(), c.slot, from, to))
}

// finish ends a migration.
func (c *sweepCluster) finish(t *testing.T, to *redistest.Server) {
	t.Helper()
	Check(t, c.EndMigration(t.Context(), c.slot, to))
	Check(t, c.AwaitStable(t.Context()))
}

// clearAround clears a cache, and calls during after the first batch that has keys.
func clearAround(t *testing.T, cache *nearcache.Cache[string], during func()) (removed int64) {
	t.Helper()
	removed, err := cache.Clear(t.Context(), nearcache.BulkOptions{KeysPerSecond: 10_000_000, Progress: func(done int) {
		if done > 0 && during != nil {
			during()
			during = nil
		}
	}})
	Check(t, err)
	if during != nil {
		t.Fatal("Clear reported no progress")
	}
	return removed
}

// step runs one step of a relay's scan and delete, of one batch for each server.
func step(t *testing.T, client *nearcache.Client, sweep *relay.Sweep) {
	t.Helper()
	sweep.Prefix, sweep.Scopes = Prefix, []string{Prefix}
	Check(t, extension.RelayClientOf(client).Step(t.Context(), sweep, time.Now()))
}

func TestSweepsWhileSlotsMove(t *testing.T) {
	t.Parallel()
	c := &sweepCluster{ClusterNode: StartCluster(t, redistest.ClusterConfig{Replicas: -1}, nil)}
	primaries := c.Nodes()
	slices.SortFunc(primaries, func(a, b *redistest.Server) int { return slices.Compare([]byte(a.Addr()), []byte(b.Addr())) })
	c.first, c.last = primaries[0], primaries[2]
	empty, err := c.AddPrimary(t.Context())
	Check(t, err)
	for _, s := range c.Nodes() {
		s.Do(t, "CONFIG", "SET", "cluster-allow-replica-migration", "no") // a primary stays one without slots
		s.Do(t, "ACL", "SETUSER", "least", "on", ">secret", "~"+Prefix+"*", "+@all")
		if s.Version().AtLeast(7, 0) { // before, the ACL cannot deny a subcommand
			s.Do(t, "ACL", "SETUSER", "least", "-cluster|nodes")
		}
	}
	options := OptionsAt(c.first.Addr())
	options.Redis.Username, options.Redis.Password = "least", "secret"
	least := Open(t, options)
	run := func(name string, test func(t *testing.T)) {
		t.Run(name, func(t *testing.T) {
			c.fill(t)
			test(t)
			c.wantEmpty(t)
		})
	}

	run("to a scanned primary", func(t *testing.T) {
		if removed := clearAround(t, c.Cache, func() { c.open(t, c.first); c.finish(t, c.first) }); removed != 2000 {
			t.Errorf("Clear counts %d keys", removed)
		}
	})
	for name, client := range map[string]*nearcache.Client{"": c.Client, " without CLUSTER NODES": least} {
		run("a new primary imports its first keys"+name, func(t *testing.T) {
			c.open(t, empty)
			Check(t, client.InvalidatePrefix(t.Context(), Prefix))
			c.wantEmpty(t)
			c.finish(t, empty)
			Check(t, c.MigrateSlot(t.Context(), c.slot, c.last))
		})
	}
	run("a prefix that is wider than the user's keys", func(t *testing.T) {
		Check(t, least.InvalidatePrefix(t.Context(), Prefix[:len(Prefix)-1]))
	})
	run("a migration begins", func(t *testing.T) {
		clearAround(t, c.Cache, func() { c.open(t, c.first) })
		c.finish(t, c.first)
	})
	run("the owner has forgotten the migration", func(t *testing.T) {
		c.open(t, c.first)
		c.last.Do(t, "CLUSTER", "SETSLOT", strconv.Itoa(c.slot), "STABLE")
		Check(t, c.Client.InvalidatePrefix(t.Context(), Prefix))
		c.finish(t, c.first)
	})
	run("away and back", func(t *testing.T) {
		// Keys in all other slots keep the scan going, so that it passes the slot while that is away.
		var others []rueidis.Completed
		for _, key := range Numbered(Prefix, 9000) {
			others = append(others, c.Outsider.B().Set().Key(key).Value("old").Build())
		}
		for _, result := range c.Outsider.DoMulti(t.Context(), others...) {
			Check(t, result.Error())
		}
		path, onLast := []*redistest.Server{c.first, nil, c.last}, CountKeys(t, c.last)
		_, err := c.Cache.Clear(t.Context(), nearcache.BulkOptions{KeysPerSecond: 10_000_000, Progress: func(int) {
			if len(path) > 0 && CountKeys(t, c.last) < onLast {
				if path[0] != nil {
					c.open(t, path[0])
					c.finish(t, path[0])
				}
				path = path[1:]
			}
		}})
		if Check(t, err); len(path) > 0 {
			t.Fatal("the slot has not returned")
		}
	})
	run("between the steps of a relay", func(t *testing.T) {
		var sweep relay.Sweep
		step(t, c.Client, &sweep)
		c.open(t, c.first)
		c.finish(t, c.first)
		for !sweep.Done {
			step(t, c.Client, &sweep)
		}
	})
	run("after the step of an older relay", func(t *testing.T) {
		var sweep relay.Sweep
		step(t, c.Client, &sweep)
		sweep.Cursor = asOlderRelay(t, sweep.Cursor)
		c.open(t, c.first)
		c.finish(t, c.first)
		for !sweep.Done {
			step(t, c.Client, &sweep)
		}
	})
}

// asOlderRelay returns a cursor as earlier releases read and store it.
func asOlderRelay(t *testing.T, cursor string) string {
	t.Helper()
	var cursors map[string]struct {
		Next uint64 `json:"next"`
		Done bool   `json:"done,omitempty"`
	}
	Check(t, json.Unmarshal([]byte(cursor), &cursors))
	stored, err := json.Marshal(cursors)
	Check(t, err)
	return string(stored)
}

func TestSweepResumesTheCursorOfAnOlderRelay(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	run := redistest.InfoField(Text(t, server, "INFO", "server"), "run_id")
	server.Do(t, "SET", Prefix+"written after the scan", "new")
	sweep := relay.Sweep{Cursor: `{"` + run + `":{"next":0,"done":true}}`}
	if step(t, client, &sweep); !sweep.Done || CountKeys(t, server) != 1 {
		t.Errorf("the sweep has started over: %+v", sweep)
	}
}

// The cursor of one server means nothing to the next.
func TestClearWhileTheNameMoves(t *testing.T) {
	t.Parallel()
	old, next := redistest.Start(t, redistest.Config{}), redistest.Start(t, redistest.Config{})
	for _, s := range []*redistest.Server{old, next} {
		command := []string{"MSET"}
		for _, key := range Numbered(Prefix, 3000) {
			command = append(command, key, "old")
		}
		s.Do(t, command...)
	}
	var network addresses
	options := OptionsFor(old)
	options.Redis.DialCtxFn = network.dial
	client := Open(t, options)
	cache := StringCache(t, client, nil)
	next.Do(t, "SET", Prefix+"where", "next")
	clearAround(t, cache, func() {
		network.reuse(old, next)
		Eventually(t, "the node reads the next server", func() bool {
			got, _ := cache.Get(t.Context(), "where", nearcache.Fresh())
			return got == "next"
		})
	})
	if n := CountKeys(t, next); n > 0 {
		t.Errorf("%d keys are left", n)
	}
}

func TestSourceLagCoversKeysWithStrayBraces(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, nil)
	cache := NewCache(t, n.Client, nearcache.Config[string]{Name: "lagging", Prefix: Prefix + "lag:", Codec: nearcache.String(), SourceLag: 10 * time.Minute,
		Load: func(context.Context, string) (string, error) { return "lagging", nil }})
	for _, stem := range []string{"plain", "{tag}", "{}", "{}{tag}", "a}b", "a{b", "}{"} {
		keys := Numbered(stem, 6)
		Check(t, cache.Invalidate(t.Context(), keys...))
		Want(t, cache, keys[0], "lagging")
		_, err := cache.GetMany(t.Context(), keys[1:])
		Check(t, err)
		for _, key := range keys {
			var held string
			Eventually(t, "the lease has ended", func() bool {
				held, _ = n.Held(t, Prefix+"lag:"+key)
				return held == "" || held == "lagging"
			})
			if held != "" {
				t.Errorf("the lagging value of %q is stored", key)
			}
		}
	}
}
