package outage_test

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// refuses waits until a client knows that Redis refuses something, and returns what it says of it.
func refuses(t *testing.T, client *nearcache.Client, what, reason string) nearcache.Refusal {
	t.Helper()
	var found nearcache.Refusal
	Eventually(t, fmt.Sprintf("Redis is known to refuse to %s for %s", what, reason), func() bool {
		for _, refusal := range client.Health().Refusals {
			if refusal.What == what && refusal.Reason == reason {
				found = refusal
				return true
			}
		}
		return false
	})
	return found
}

// Whatever Redis refuses: an item is loaded once for all reads within the staleness bound, and everybody is told.
func TestRefusals(t *testing.T) {
	t.Parallel()
	for _, fault := range []struct {
		name, what, reason, code string
		begin, end               []string
	}{
		{"memory full", "write", nearcache.RefusesMemory, "OOM", []string{"CONFIG", "SET", "maxmemory", "1"}, []string{"CONFIG", "SET", "maxmemory", "0"}},
		{"no right to write", "write", nearcache.RefusesRights, "NOPERM", []string{"ACL", "SETUSER", "default", "-set"}, []string{"ACL", "SETUSER", "default", "+set"}},
		{"no right to read", "read", nearcache.RefusesRights, "NOPERM", []string{"ACL", "SETUSER", "default", "-get", "-mget"}, []string{"ACL", "SETUSER", "default", "+get", "+mget"}},
		{"no right to scripts", "write", nearcache.RefusesRights, "NOPERM", []string{"ACL", "SETUSER", "default", "-eval", "-evalsha"}, []string{"ACL", "SETUSER", "default", "+eval", "+evalsha"}},
		{"no right to the keys", "write", nearcache.RefusesRights, "NOPERM", []string{"ACL", "SETUSER", "default", "resetkeys", "%R~*"}, []string{"ACL", "SETUSER", "default", "allkeys"}},
		{"too few replicas", "write", nearcache.RefusesReplicas, "NOREPLICAS", []string{"CONFIG", "SET", "min-replicas-to-write", "1"}, []string{"CONFIG", "SET", "min-replicas-to-write", "0"}},
	} {
		t.Run(fault.name, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, redistest.Config{})
			log := new(Logbook)
			options := OptionsFor(server)
			options.MaxStaleness, options.Logger = Endless, log.Logger()
			client := Open(t, options)
			load, loads := counting()
			cache := StringCache(t, client, load)
			server.Do(t, "SET", Prefix+"held", "v")
			Warm(t, cache, "held", "v")
			server.Do(t, fault.begin...)

			loadOf := func(options ...nearcache.ReadOption) int64 {
				n, err := strconv.ParseInt(strings.TrimPrefix(Get(t, cache, "k", options...), "load "), 10, 64)
				Check(t, err)
				return n
			}
			// The right to scripts is missed only after a load under a lease, whose pushes end what L1 has. All others are missed before.
			scripts := fault.name == "no right to scripts"
			settled := func() {
				t.Helper()
				Eventually(t, "L1 has what was loaded", func() bool {
					_ = Get(t, cache, "k")
					if fault.what == "write" { // a refused read takes no lease, so it causes no push
						awaitFreshHit(t, client, cache, "held", "v") // Client.Fence would also drop the item
					}
					return cache.Explain(t.Context(), "k").Local.Late
				})
			}
			settled()
			if n := loads.Load(); n != 1 && !scripts {
				t.Errorf("%d loads until L1 has the item", n)
			}
			const readers = 100
			loaded := loads.Load()
			for range readers {
				_ = Get(t, cache, "k")
			}
			if n := loads.Load() - loaded; n != 0 {
				t.Errorf("%d reads of an item that L1 has: %d loads", readers, n)
			}
			Want(t, cache, "held", "v")
			if n := StatsOf(client).Unstored; n == 0 {
				t.Error("no load is counted as not stored")
			}
			before := loads.Load()
			fresh := loadOf(nearcache.Fresh())
			if fresh <= before {
				t.Errorf("a fresh read after %d loads returned that of load %d", before, fresh)
			}
			if scripts {
				settled()
			}
			again := loadOf()
			if again != fresh && !scripts || again < fresh || loadOf() != again {
				t.Errorf("load %d was followed by load %d", fresh, again)
			}
			before = loads.Load()
			if err := cache.Invalidate(t.Context(), "k"); err != nil && !strings.Contains(err.Error(), fault.code) {
				t.Errorf("Invalidate: %v", err)
			}
			if next := loadOf(); next <= before {
				t.Errorf("after an invalidation that followed %d loads a read returned that of load %d", before, next)
			}

			refusal := refuses(t, client, fault.what, fault.reason)
			if !strings.Contains(refusal.Answer, fault.code) || refusal.Server != server.Addr() || refusal.Since.IsZero() || refusal.Count == 0 {
				t.Errorf("%+v", refusal)
			}
			if health := client.Health(); !health.Ready || !strings.Contains(health.Reason, fault.code) {
				t.Errorf("%+v", health)
			}
			if len(client.Stats().Refusals) == 0 {
				t.Error("the statistics say nothing")
			}
			Eventually(t, "Explain says it", func() bool { // where scripts are refused, each lease ends what L1 has
				_ = Get(t, cache, "k")
				explanation := cache.Explain(t.Context(), "k")
				text, asJSON := explanation.String(), new(strings.Builder)
				Check(t, json.NewEncoder(asJSON).Encode(explanation))
				return strings.Contains(text, fault.code) && strings.Contains(text, "did not store") && strings.Contains(asJSON.String(), fault.code)
			})
			warned := 0
			for message, n := range log.Messages(t, "load 1") {
				if strings.Contains(message, "Redis refuses") {
					warned += n
				}
			}
			if warned != 1 {
				t.Errorf("%d lines in the log", warned)
			}

			server.Do(t, fault.end...)
			// Otherwise the refusal of a pending deletion could be noted after the success below.
			Eventually(t, "no deletion is pending", func() bool { return client.Stats().Undelivered.Keys == 0 })
			Eventually(t, "Redis holds what is loaded", func() bool {
				_ = Get(t, cache, "again", nearcache.Fresh())
				_, ok := Stored(t, server, Prefix+"again")
				return ok
			})
			// One who has asked with success is enough for all others.
			for i := range 20 {
				key := fmt.Sprint("after ", i)
				if _ = Get(t, cache, key); !strings.HasPrefix(fmt.Sprint(Stored(t, server, Prefix+key)), "load ") {
					t.Errorf("%s was not stored", key)
				}
			}
			Eventually(t, "nothing is refused", func() bool {
				_ = Get(t, cache, strconv.FormatInt(loads.Load(), 10))
				return len(client.Health().Refusals) == 0
			})
		})
	}
}

// A cluster that restarts needs no operator, so the log must not sound like a wrong ACL.
func TestRestartingServerIsNotLoggedAsARefusal(t *testing.T) {
	t.Parallel()
	for answer, want := range map[string]string{
		"CLUSTERDOWN The cluster is down":                `level=WARN msg="nearcache: Redis is loading its data or lacks`,
		"LOADING Redis is loading the dataset in memory": `level=WARN msg="nearcache: Redis is loading its data or lacks`,
		"BUSY Redis is busy running a script":            `level=ERROR msg="nearcache: Redis refuses reads`,
	} {
		t.Run(answer, func(t *testing.T) {
			t.Parallel()
			proxy, logs := StartProxy(t, redistest.Start(t, redistest.Config{})), new(Logs)
			options := OptionsFor(proxy)
			options.Logger = logs.Logger()
			cache := StringCache(t, Open(t, options), nil)
			proxy.SetIntercept(func(args []string) ([]string, bool) {
				if args[0] == "GET" {
					return []string{"EVAL", "return redis.error_reply(ARGV[1])", "0", answer}, true
				}
				return args, true
			})
			_, err := cache.Get(t.Context(), "k")
			Mentions(t, err, answer)
			log := logs.String()
			if !strings.Contains(log, want) || strings.Count(log, answer) != 1 {
				t.Errorf("want one line with %s:\n%s", want, log)
			}
		})
	}
}

// Where Redis refuses connections, those that exist are used, and few are tried.
func TestRefusedConnections(t *testing.T) {
	t.Parallel()
	for _, fault := range []struct {
		name, reason string
		begin, end   []string
	}{
		{"a new password", nearcache.RefusesCredentials, []string{"ACL", "SETUSER", "default", "resetpass", ">new"}, []string{"ACL", "SETUSER", "default", ">old"}},
		{"too many clients", nearcache.RefusesClients, []string{"CONFIG", "SET", "maxclients", "1"}, []string{"CONFIG", "SET", "maxclients", "10000"}},
	} {
		t.Run(fault.name, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, redistest.Config{Password: "old"})
			options := OptionsAt(server.Addr()) // L1 keeps a result that Redis did not store for MaxStaleness
			options.Redis.Password, options.Redis.RetryDelay = "old", FewRetries
			options.RemoteTimeout = time.Second
			client := Open(t, options)
			load, loads := counting()
			cache := StringCache(t, client, load)
			_ = Get(t, cache, "k")
			option := server.AdminOption()
			option.ForceSingleClient, option.PipelineMultiplex = true, -1
			administrator, err := rueidis.NewClient(option) // whose connection stays
			Check(t, err)
			defer administrator.Close()
			do := func(command ...string) string {
				t.Helper()
				answer, err := administrator.Do(t.Context(), administrator.B().Arbitrary(command...).Build()).ToMessage()
				Check(t, err)
				words, _ := answer.ToString()
				return words
			}
			connections := func() (n int) {
				for _, field := range []string{"total_connections_received", "rejected_connections"} {
					some, err := strconv.Atoi(redistest.InfoField(do("INFO", "stats"), field))
					Check(t, err)
					n += some
				}
				return n
			}
			do(fault.begin...)
			do("CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes")
			refused := func() (n int) {
				for _, refusal := range client.Health().Refusals {
					if refusal.What == "connect" && refusal.Reason == fault.reason {
						n++
					}
				}
				return n
			}
			reads := 0
			Eventually(t, "it is known", func() bool {
				_ = Get(t, cache, fmt.Sprint(reads%10))
				reads++
				return refused() > 0
			})
			wrapped, err := client.Rueidis()
			Check(t, err)
			began, before, connected := time.Now(), loads.Load(), connections()
			for reads = 0; reads < 300; reads++ {
				_ = Get(t, cache, fmt.Sprint(reads%10))
				_ = wrapped.DoCache(t.Context(), wrapped.B().Get().Key(Prefix+"k").Cache(), time.Minute)
			}
			most := 20 + int(20*time.Since(began).Seconds()) // a slow machine is allowed more
			if n := int(loads.Load() - before); n > most {
				t.Errorf("%d reads of 10 items: %d loads, want at most %d", reads, n, most)
			}
			if n := connections() - connected; n > most {
				t.Errorf("%d reads: %d connections, want at most %d", reads, n, most)
			}
			do(fault.end...)
			AwaitReady(t, client)
			Eventually(t, "nothing is refused", func() bool {
				_ = Get(t, cache, "after")
				return refused() == 0
			})
		})
	}
}

// awaitFreshHit waits until L1 answers a read with Fresh, which shows that all earlier pushes have arrived.
// One read is not enough, because it gives up on a slow fence.
func awaitFreshHit(t *testing.T, client *nearcache.Client, cache *nearcache.Cache[string], key, want string) {
	t.Helper()
	Eventually(t, "L1 answers a read with Fresh", func() bool {
		hits := StatsOf(client).LocalHits
		Want(t, cache, key, want, nearcache.Fresh())
		return StatsOf(client).LocalHits > hits
	})
}

func TestFreshHitWhileRedisRefusesReads(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		client := Open(t, OptionsFor(server))
		load, _ := counting()
		cache := StringCache(t, client, load)
		server.Do(t, "SET", Prefix+"held", "v")
		Warm(t, cache, "held", "v")
		server.Server.Disable("GET")
		Want(t, cache, "k", "load 1")
		Want(t, cache, "held", "v", nearcache.Fresh())
	})
}

// Items with tags are read through while Redis is full, though it takes no generation.
func TestTaggedInAFullRedis(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		options := OptionsFor(server)
		options.MaxStaleness = Endless
		client := Open(t, options)
		load, loads := counting()
		cache, err := nearcache.NewTagged(client, nearcache.Config[string]{Name: "test", Prefix: Prefix, Codec: nearcache.String(), Load: load},
			func(string) []string { return []string{"tenant"} })
		Check(t, err)
		server.Server.SetFull(true)
		read := func() string {
			t.Helper()
			value, err := cache.Get(t.Context(), "k")
			Check(t, err)
			return value
		}
		for range 100 {
			_ = read()
		}
		if n := loads.Load(); n > 20 { // one for each time that Redis is asked to hold a generation
			t.Errorf("100 reads: %d loads", n)
		}
		for what, forget := range map[string]func() error{
			"Delete":        func() error { return cache.Delete(t.Context(), "k") },
			"InvalidateTag": func() error { return cache.InvalidateTag(t.Context(), "tenant") },
			"InvalidateAll": func() error { return cache.InvalidateAll(t.Context()) },
		} {
			before := read()
			_ = forget() // which fails, and holds here all the same
			if after := read(); after == before {
				t.Errorf("after %s: %q again", what, after)
			}
		}
	})
}

// A server that goes on refusing is asked ever more seldom, however fast it answers.
func TestRefusingServerIsAskedSeldom(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		client := Open(t, OptionsFor(server))
		load, _ := counting()
		cache := StringCache(t, client, load)
		server.Server.SetFull(true)
		began := time.Now()
		for reads := 0; time.Since(began) < 3*time.Second; reads++ {
			_ = Get(t, cache, fmt.Sprint(reads))
			time.Sleep(5 * time.Millisecond)
		}
		refusal := refuses(t, client, "write", nearcache.RefusesMemory)
		if most := 10 + uint64(time.Since(began)/time.Second); refusal.Count > most {
			t.Errorf("asked %d times in %v", refusal.Count, time.Since(began))
		}
	})
}

// Who lacks the right to one of many keys reads the others.
func TestRightToSomeOfManyKeys(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	cache := StringCache(t, Open(t, OptionsFor(server)), nil)
	server.Do(t, "MSET", Prefix+"open:a", "a", Prefix+"open:b", "b", Prefix+"closed", "c")
	server.Do(t, "LPUSH", Prefix+"open:list", "x")
	server.Do(t, "ACL", "SETUSER", "default", "resetkeys", "%W~*", "%R~"+Prefix+"open:*")
	items, err := cache.GetMany(Bounded(t), []string{"open:a", "closed", "open:b", "open:none"})
	Mentions(t, err, `"closed"`, "NOPERM")
	if len(items) != 2 || items["open:a"] != "a" || items["open:b"] != "b" || strings.Contains(err.Error(), "open:") {
		t.Errorf("%v, %v", items, err)
	}
}

// Each call that stores a value ends an OOM refusal at once.
func TestSuccessfulWriteEndsARefusal(t *testing.T) {
	for name, write := range map[string]func(*testing.T, *nearcache.Cache[string]) error{
		"Set": func(t *testing.T, c *nearcache.Cache[string]) error { return c.Set(t.Context(), "k", "v") },
		"SetMany": func(t *testing.T, c *nearcache.Cache[string]) error {
			return c.SetMany(t.Context(), map[string]string{"k": "v", "l": "v"})
		},
		"Update": func(t *testing.T, c *nearcache.Cache[string]) error {
			_, err := c.Update(t.Context(), "held", func(string, bool) (string, error) { return "new", nil })
			return err
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			client := Open(t, OptionsFor(server))
			cache := StringCache(t, client, nil)
			server.Do(t, "SET", Prefix+"held", "old")
			server.Server.SetFull(true)
			Mentions(t, cache.Set(t.Context(), "refused", "v"), "OOM")
			Check(t, cache.Delete(t.Context(), "other"))
			if len(client.Health().Refusals) != 1 {
				t.Errorf("while Redis is full: %+v", client.Health())
			}
			server.Server.SetFull(false)
			Check(t, write(t, cache))
			if health := client.Health(); len(health.Refusals) != 0 || health.Reason != "" {
				t.Errorf("after a write: %+v", health)
			}
		})
	}
}

// A node without traffic reports a refusal exactly as long as it lasts, and changes nothing in Redis to find out.
func TestIdleNodeFollowsARefusal(t *testing.T) {
	RunVirtual(t, "writes", func(t *testing.T) {
		server := StartMemory(t)
		client := Open(t, OptionsFor(server))
		server.Server.SetFull(true)
		Mentions(t, StringCache(t, client, nil).Set(t.Context(), "k", "v"), "OOM")
		sets := Calls(t, server, "set")
		time.Sleep(2 * time.Minute)
		if n := Calls(t, server, "set") - sets; len(client.Health().Refusals) != 1 || n > 130 {
			t.Errorf("after two minutes and %d attempts: %+v", n, client.Health())
		}
		changes := func() string { return redistest.InfoField(Text(t, server, "INFO"), "rdb_changes_since_last_save") }
		before := changes()
		server.Server.SetFull(false)
		time.Sleep(2 * time.Second)
		if len(client.Health().Refusals) != 0 || before == "" || changes() != before {
			t.Errorf("changes: %q, then %q; %+v", before, changes(), client.Health())
		}
	})
	RunVirtual(t, "reads", func(t *testing.T) {
		server := StartMemory(t)
		client := Open(t, OptionsFor(server))
		server.Server.Disable("GET")
		_, err := StringCache(t, client, nil).Get(t.Context(), "k")
		Mentions(t, err, "GET")
		if time.Sleep(10 * time.Second); client.Health().Serving {
			t.Error("the node serves while Redis refuses reads")
		}
		server.Server.Disable()
		if time.Sleep(2 * time.Second); !client.Health().Serving {
			t.Errorf("%+v", client.Health())
		}
	})
}
