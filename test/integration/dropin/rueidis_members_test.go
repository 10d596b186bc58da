package dropin_test

import (
	"testing"
	"time"

	"github.com/redis/rueidis"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/wire/lua"
)

// memberTTLs imitates SPTTL of Redis 8.12 for a set whose member "short" has ten minutes left.
const memberTTLs = `
local ttls = {}
for i, member in ipairs(ARGV) do
	ttls[i] = redis.call('SISMEMBER', KEYS[1], member) == 0 and -2 or member == 'short' and 600000 or -1
end
return ttls`

func setCommands(b rueidis.Builder) map[string]rueidis.Cacheable {
	return map[string]rueidis.Cacheable{
		"SISMEMBER":       b.Sismember().Key("test:s").Member("short").Cache().Pin(),
		"SISMEMBER other": b.Sismember().Key("test:s").Member("long").Cache().Pin(),
		"SMISMEMBER":      b.Smismember().Key("test:s").Member("long", "short").Cache().Pin(),
		"SMEMBERS":        b.Smembers().Key("test:s").Cache().Pin(),
		"SCARD":           b.Scard().Key("test:s").Cache().Pin(),
		"TYPE":            b.Type().Key("test:s").Cache().Pin(),
	}
}

// briefTTL is how long L1 keeps a reply that depends on members whose TTLs are unknown.
const briefTTL = time.Second

// wantCachedFor checks that L1 serves a command's reply, and keeps it for about ttl. A busy machine may need longer than
// a short ttl for two reads. The second read then need not be a hit.
func wantCachedFor(t *testing.T, client rueidis.Client, command rueidis.Cacheable, ttl time.Duration) {
	t.Helper()
	var result rueidis.RedisResult
	Eventually(t, "a hit", func() bool {
		began := time.Now()
		for range 2 {
			result = client.DoCache(Bounded(t), command, time.Hour)
			Check(t, result.Error())
		}
		return result.IsCacheHit() || time.Since(began) >= ttl
	})
	left := time.Duration(result.CachePTTL()) * time.Millisecond
	if left < 0 || left < ttl-2*Patience || left > ttl+time.Millisecond {
		t.Errorf("%q is kept for %v, want %v", command.Commands(), left, ttl)
	}
}

// A reply that depends on members of a set is cached no longer than they live. A server without SPTTL is asked for it
// once.
func TestRueidisSetMembersExpire(t *testing.T) {
	t.Parallel()
	for name, expire := range map[string]bool{"with SPTTL": true, "without": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, redistest.Config{})
			server.Do(t, "SADD", "test:s", "long", "short")
			proxy := StartProxy(t, server)
			proxy.SetIntercept(func(args []string) ([]string, bool) {
				switch {
				case args[0] == "HPTTL", args[0] == "SPTTL" && !expire: // with HPTTL, the key might be a hash
					return []string{"UNKNOWN"}, true
				case args[0] == "SPTTL" && args[2] == "MEMBERS":
					return append([]string{"EVAL", memberTTLs, "1", args[1]}, args[4:]...), true
				case args[0] == "OBJECT", args[0] == "EVAL_RO" && args[1] == lua.ShortestFieldTTL:
					return []string{"ECHO", "listpackex"}, true
				}
				return args, true
			})
			_, client := Wrapped(t, OptionsFor(proxy))
			commands := setCommands(client.B())
			if server.Version().AtLeast(7, 0) {
				commands["SORT_RO"] = client.B().SortRo().Key("test:s").Alpha().Cache().Pin()
				commands["EVAL_RO"] = client.B().EvalRo().Script(`return redis.call("SCARD", KEYS[1])`).Numkeys(1).Key("test:s").Cache().Pin()
			}
			for name, command := range commands {
				want := briefTTL
				switch {
				case !expire, name == "SISMEMBER other":
					want = time.Hour
				case name == "SISMEMBER", name == "SMISMEMBER":
					want = 10 * time.Minute
				}
				wantCachedFor(t, client, command, want)
			}
			if n := proxy.Count("SPTTL"); !expire && n != 1 {
				t.Errorf("SPTTL was sent %d times", n)
			}
		})
	}
}
