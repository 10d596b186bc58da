package mirror_test

import (
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/mirror"
)

func TestOnlyAnAllKeysPolicyWithALimitIsRefused(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	for _, c := range []struct {
		policy, limit string
		isRefused     bool
	}{
		{"allkeys-lru", "100mb", true},
		{"allkeys-lfu", "100mb", true},
		{"allkeys-random", "100mb", true},
		{"allkeys-lru", "0", false},
		{"volatile-lru", "100mb", false},
		{"noeviction", "100mb", false},
	} {
		server.Do(t, "CONFIG", "SET", "maxmemory-policy", c.policy)
		server.Do(t, "CONFIG", "SET", "maxmemory", c.limit)
		m, err := mirror.New(t.Context(), client, configOf())
		if c.isRefused {
			Mentions(t, err, c.policy, "noeviction", "AllowLoss")
			m, err = mirror.New(t.Context(), client, configOf(allowLoss))
		}
		Check(t, err)
		Check(t, m.Close(t.Context()))
	}
}

func TestAMirrorOpensWithoutTheRightToAskForThePolicy(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		redis := StartMemory(t)
		redis.Server.LimitMemory(100 << 20)
		redis.Server.Disable("INFO")
		open(t, Open(t, OptionsFor(redis)))
	})
}

// policyTTL is more than the time for which a node keeps a server's report.
const policyTTL = 20 * time.Second

func TestAnEvictionStaysReported(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := start(t, items{"revoked": "v", "other": "v"})
		f.redis.Server.LimitMemory(100 << 20) // the policy becomes allkeys-lru
		time.Sleep(policyTTL)
		f.wantReason("can evict")

		f.redis.Server.Evict(Prefix + "revoked")
		time.Sleep(policyTTL)
		f.wantReason("has evicted")

		f.redis.Server.LimitMemory(0)
		time.Sleep(policyTTL)
		f.wantReason("has evicted")
	})
}

func (f *fixture) wantReason(words string) {
	f.t.Helper()
	if h := f.client.Health(); !h.Ready || !strings.Contains(h.Reason, words) {
		f.t.Errorf("Ready is %v, and the reason %q; want %q in it", h.Ready, h.Reason, words)
	}
}

func TestTheReportOutlastsTheLastKeyWithATTL(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Settings: []string{"maxmemory 100mb", "maxmemory-policy volatile-lru"}})
	server.Do(t, "SET", Prefix+"lasting", "v")
	server.Do(t, "SET", Prefix+"brief", "v", "EX", "3600")
	f := &fixture{t: t, client: Open(t, OptionsFor(server))}
	f.Mirror = open(t, f.client)
	Eventually(t, "the risk is reported", func() bool { return f.client.Health().Reason != "" })

	server.Do(t, "CONFIG", "SET", "maxmemory", "1")
	Eventually(t, "the key is evicted", func() bool { return f.Stats().Keys == 1 })
	server.Do(t, "CONFIG", "SET", "maxmemory", "100mb")
	f.wantReason("evict")
}

func TestAnEvictionUnderAVolatilePolicyIsReportedOnANewNode(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Settings: []string{"maxmemory-policy volatile-lru"}})
	server.Do(t, "SET", Prefix+"flag:beta", "on")
	server.Do(t, "SET", Prefix+"revoked:7", "v", "EX", "3600")
	server.Do(t, "CONFIG", "SET", "maxmemory", "1")
	Eventually(t, "the key is evicted", func() bool { _, ok := Stored(t, server, Prefix+"revoked:7"); return !ok })
	server.Do(t, "CONFIG", "SET", "maxmemory", "100mb")

	client := Open(t, OptionsFor(server))
	open(t, client, func(c *config) { c.Name, c.Prefix = "flags", Prefix+"flag:" })
	revoked := open(t, client, func(c *config) { c.Name, c.Prefix = "revoked", Prefix+"revoked:" })
	Eventually(t, "the eviction is reported", func() bool {
		return strings.Contains(client.Health().Reason, `has evicted keys, and any of the mirror "revoked"`)
	})
	Check(t, revoked.Close(t.Context()))
	if reason := client.Health().Reason; reason != "" {
		t.Errorf("for flags without a TTL, the reason is %q", reason)
	}
}

func TestAMirrorBesideACacheThatDeletesKeys(t *testing.T) {
	t.Parallel()
	const warning = "a mirror is inside the prefix of a cache that has a loader"
	for _, c := range []struct {
		name, cache, mirror string
		loads, allowsLoss   bool
		isRefused           bool
		warnings            int
	}{
		{name: "one prefix", cache: "a:", mirror: "a:", loads: true, isRefused: true},
		{name: "an inner cache", cache: "a:b:", mirror: "a:", loads: true, isRefused: true},
		{name: "an inner mirror", cache: "a:", mirror: "a:b:", loads: true, warnings: 1},
		{name: "AllowLoss", cache: "a:", mirror: "a:", loads: true, allowsLoss: true},
		{name: "an inner mirror with AllowLoss", cache: "a:", mirror: "a:b:", loads: true, allowsLoss: true},
		{name: "other prefixes", cache: "a:", mirror: "b:", loads: true},
		{name: "no loader", cache: "a:", mirror: "a:"},
	} {
		for _, order := range [][2]string{{"cache", "mirror"}, {"mirror", "cache"}} {
			RunVirtual(t, c.name+", first the "+order[0], func(t *testing.T) {
				var log Logs
				options := OptionsFor(StartMemory(t))
				options.Logger = log.Logger()
				client := Open(t, options)
				opens := map[string]func() error{
					"cache": func() error {
						config := nearcache.Config[string]{Name: "rows", Prefix: Prefix + c.cache, TTL: nearcache.DefaultTTL}
						if c.loads {
							config.Load = FromSource
						}
						_, err := nearcache.New(client, config)
						return err
					},
					"mirror": func() error {
						_, err := mirror.New(t.Context(), client,
							config{Name: "copy", Prefix: Prefix + c.mirror, AllowLoss: c.allowsLoss})
						return err
					},
				}
				Check(t, opens[order[0]]())
				if err := opens[order[1]](); c.isRefused {
					Mentions(t, err, `"rows"`, `"copy"`, "AllowLoss")
				} else {
					Check(t, err)
				}
				if n := strings.Count(log.String(), warning); n != c.warnings {
					t.Errorf("%d warnings, want %d:\n%s", n, c.warnings, &log)
				}
			})
		}
	}
}

func TestARefusalKeepsNoName(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := Open(t, OptionsFor(StartMemory(t)))
		rows := nearcache.Config[string]{Name: "rows", Prefix: Prefix, Load: FromSource}
		cache := NewCache(t, client, rows)
		_, err := mirror.New(t.Context(), client, configOf())
		Mentions(t, err, "AllowLoss")
		Check(t, cache.Close(t.Context()))

		m := open(t, client)
		_, err = nearcache.NewTagged(client, rows, Tenants)
		Mentions(t, err, "AllowLoss")
		Check(t, m.Close(t.Context()))
		_, err = nearcache.NewTagged(client, rows, Tenants)
		Check(t, err)
	})
}
