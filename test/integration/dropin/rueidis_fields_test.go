package dropin_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A reply that tells of fields of a hash lives no longer than they do, whenever the server removes them.
func TestRueidisHashFieldsEnd(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	if server.Command(t.Context(), "HPTTL", "test:none", "FIELDS", "1", "a").Error() != nil {
		t.Skip("hash field TTLs need Redis 7.4 or later; make matrix runs this test there")
	}
	_, client := Wrapped(t, OptionsFor(server))
	server.Do(t, "DEBUG", "SET-ACTIVE-EXPIRE", "0") // so no push says that a field has ended
	b := client.B()
	commands := map[string]rueidis.Cacheable{
		"HGET":       b.Hget().Key("test:h").Field("short").Cache().Pin(),
		"HMGET":      b.Hmget().Key("test:h").Field("long", "short").Cache().Pin(),
		"HEXISTS":    b.Hexists().Key("test:h").Field("short").Cache().Pin(),
		"HSTRLEN":    b.Hstrlen().Key("test:h").Field("short").Cache().Pin(),
		"HGETALL":    b.Hgetall().Key("test:h").Cache().Pin(),
		"HKEYS":      b.Hkeys().Key("test:h").Cache().Pin(),
		"HVALS":      b.Hvals().Key("test:h").Cache().Pin(),
		"HLEN":       b.Hlen().Key("test:h").Cache().Pin(),
		"HGET other": b.Hget().Key("test:h").Field("long").Cache().Pin(),
		"TYPE":       b.Type().Key("test:h").Cache().Pin(),
		"EVAL_RO":    b.EvalRo().Script(`return redis.call("HGET", KEYS[1], "short")`).Numkeys(1).Key("test:h").Cache().Pin(),
	}
	const life = 10 * time.Minute
	server.Do(t, "HSET", "test:h", "long", "1", "short", "2")
	server.Do(t, "HPEXPIRE", "test:h", fmt.Sprint(life.Milliseconds()), "FIELDS", "1", "short")
	for name, command := range commands {
		result := warmCommand(t, client, func() rueidis.Cacheable { return command }, func(result rueidis.RedisResult) { Check(t, result.Error()) })
		left := time.Duration(result.CachePTTL()) * time.Millisecond
		if name == "HGET other" {
			if left <= life {
				t.Errorf("%s is kept for %v, and its field has no end", name, left)
			}
		} else if left > life {
			t.Errorf("%s is kept for %v, and a field ends in %v", name, left, life)
		}
	}
}

// A server that knows no ends of fields is asked for them once.
func TestRueidisHashFieldsWithoutEnd(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	if server.Command(t.Context(), "HPTTL", "test:none", "FIELDS", "1", "a").Error() == nil {
		t.Skip("this server has hash field TTLs; TestRueidisHashFieldsEnd covers it")
	}
	options := OptionsFor(server)
	options.Redis.ClientSetInfo = rueidis.DisableClientSetInfo // another command that this server may not know
	_, client := Wrapped(t, options)
	server.Do(t, "HSET", "test:h", "a", "1")
	read := func(field string) {
		warmCommand(t, client, func() rueidis.Cacheable { return client.B().Hget().Key("test:h").Field(field).Cache() }, func(result rueidis.RedisResult) {
			if err := result.Error(); !rueidis.IsRedisNil(err) {
				Check(t, err)
			}
		})
	}
	refused := func() (count int) {
		_, err := fmt.Sscanf(redistest.InfoField(Text(t, server, "INFO", "errorstats"), "errorstat_ERR"), "count=%d", &count)
		Check(t, err)
		return count
	}
	read("a")
	first := refused()
	second := refused() // asking may itself be refused something
	read("b")
	read("c")
	if third := refused(); third-second != second-first {
		t.Errorf("the server refused %d commands, and %d when nothing was read", third-second, second-first)
	}
}

// A reply about a whole hash is brief only if the TTLs of its fields are unknown.
func TestRueidisWholeHashesStayCached(t *testing.T) {
	t.Parallel()
	const whole, fieldTTL, brief = time.Hour, 10 * time.Minute, time.Second
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, "ACL", "SETUSER", "noscripts", "on", ">secret", "~*", "+@all", "-@scripting")
	hasFieldTTLs := server.Command(t.Context(), "HPTTL", "test:none", "FIELDS", "1", "a").Error() == nil
	for name, c := range map[string]struct {
		command            string
		fields, valueBytes int
		expires, noScripts bool
		want               time.Duration
	}{
		"short values":             {command: "HGETALL", fields: 2, valueBytes: 1, want: whole},
		"long values":              {command: "HGETALL", fields: 2, valueBytes: 70, want: whole},
		"short values, a TTL":      {command: "HGETALL", fields: 2, valueBytes: 1, expires: true, want: fieldTTL},
		"long values, a TTL":       {command: "HGETALL", fields: 2, valueBytes: 70, expires: true, want: fieldTTL},
		"the most fields":          {command: "HGETALL", fields: 2048, valueBytes: 1, want: whole},
		"too many fields":          {command: "HGETALL", fields: 2049, valueBytes: 1, want: brief},
		"EXISTS":                   {command: "EXISTS", fields: 128, valueBytes: 70, want: whole},
		"too many fields for HLEN": {command: "HLEN", fields: 129, valueBytes: 70, want: brief},
		"no scripts, short values": {command: "HGETALL", fields: 2, valueBytes: 1, noScripts: true, want: whole},
		"no scripts, a TTL":        {command: "HGETALL", fields: 2, valueBytes: 1, expires: true, noScripts: true, want: brief},
		"no scripts, long values":  {command: "HGETALL", fields: 2, valueBytes: 70, noScripts: true, want: brief},
	} {
		t.Run(name, func(t *testing.T) {
			if !hasFieldTTLs {
				c.expires, c.want = false, whole
			}
			if version := server.Version(); c.noScripts && version.Valkey && version.AtLeast(9, 2) {
				c.want = brief // no encoding shows that a hash has no TTLs
			}
			keys := []string{Prefix + name + ":1", Prefix + name + ":2"} // the first read shows what the server supports
			for _, key := range keys {
				write := []string{"HSET", key}
				for i := range c.fields {
					write = append(write, fmt.Sprint(i), strings.Repeat("v", c.valueBytes))
				}
				server.Do(t, write...)
				if c.expires {
					server.Do(t, "HPEXPIRE", key, fmt.Sprint(2*fieldTTL.Milliseconds()), "FIELDS", "1", "0")
					server.Do(t, "HPEXPIRE", key, fmt.Sprint(fieldTTL.Milliseconds()), "FIELDS", "1", "1")
				}
			}
			options := OptionsFor(server)
			if c.noScripts {
				options.Redis.Username, options.Redis.Password = "noscripts", "secret"
			}
			_, client := Wrapped(t, options)
			for _, key := range keys {
				command := rueidis.Cacheable(client.B().Arbitrary(c.command).Keys(key).ReadOnly())
				result := client.DoCache(t.Context(), command, whole)
				Check(t, result.Error())
				left := time.Duration(result.CachePTTL()) * time.Millisecond
				if left > c.want+time.Millisecond || left < c.want-5*time.Minute {
					t.Errorf("%s is kept for %v, want %v", key, left, c.want)
				}
			}
		})
	}
}

// From Valkey 9.2, a small hash keeps the encoding "listpack" when a field gets a TTL. The proxy imitates such a hash,
// whose field has ten minutes left. On earlier versions, that encoding still saves the script its other commands.
func TestRueidisListpackMayHaveTTLs(t *testing.T) {
	t.Parallel()
	const imitation = `
		local replies = {OBJECT = 'listpack', HLEN = %s, HKEYS = {'a'}, HPTTL = {600000}}
		local reply = function(command) return replies[command] end
		local redis = {call = reply, pcall = reply}`
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, "HSET", "test:h", "a", "1")
	for name, c := range map[string]struct {
		version, length string // length is the reply to HLEN; empty if the server refuses the script
		want            time.Duration
	}{
		"a small hash":          {"9.2.0", "1", 10 * time.Minute},
		"a later version":       {"10.0.1", "1", 10 * time.Minute},
		"too many fields":       {"9.2.0", "5000", briefTTL},
		"HLEN is denied":        {"9.2.0", "{err = 'NOPERM'}", briefTTL},
		"another type":          {"9.2.0", "{err = 'WRONGTYPE'}", time.Hour},
		"no scripts":            {"9.2.0", "", briefTTL},
		"before 9.2":            {"9.1.1", "1", time.Hour},
		"before 9.2, no script": {"9.1.1", "", time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			proxy := StartProxy(t, server)
			proxy.SetIntercept(func(args []string) ([]string, bool) {
				switch {
				case args[0] == "HPTTL":
					return []string{"EVAL", "return {-2}", "0"}, true
				case args[0] == "OBJECT":
					return []string{"ECHO", "listpack"}, true
				case args[0] == "EVAL_RO" && c.length == "":
					return []string{"UNKNOWN"}, true
				case args[0] == "EVAL_RO":
					return append([]string{"EVAL", fmt.Sprintf(imitation, c.length) + args[1]}, args[2:]...), true
				}
				return args, true
			})
			options := OptionsFor(proxy)
			options.Redis.DialCtxFn = func(ctx context.Context, to string, d *net.Dialer, _ *tls.Config) (net.Conn, error) {
				conn, err := d.DialContext(ctx, "tcp", to)
				return redistest.AsValkey(conn, c.version), err
			}
			_, client := Wrapped(t, options)
			b := client.B()
			wantCachedFor(t, client, b.Hgetall().Key("test:h").Cache().Pin(), c.want)
			wantCachedFor(t, client, b.Hvals().Key("test:h").Cache().Pin(), c.want)
		})
	}
}

// In the millisecond of its expiry, a field is absent for HPTTL, but HGET still returns it. The proxy imitates that
// moment for all fields and members.
func TestRueidisDoesNotCacheAFieldThatHasJustExpired(t *testing.T) {
	t.Parallel()
	const allAbsent = `local ttls = {} for i in ipairs(ARGV) do ttls[i] = -2 end return ttls`
	const expiringHash = `
		local replies = {OBJECT = 'listpackex', HLEN = 1, HKEYS = {'expired'}, HPTTL = {-2}}
		local reply = function(command) return replies[command] end
		local redis = {call = reply, pcall = reply}`
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, "HSET", "test:h", "expired", "1")
	server.Do(t, "SADD", "test:s", "expired")
	proxy := StartProxy(t, server)
	proxy.SetIntercept(func(args []string) ([]string, bool) {
		switch args[0] {
		case "HPTTL", "SPTTL":
			return append([]string{"EVAL", allAbsent, "0"}, args[4:]...), true
		case "EVAL_RO":
			return append([]string{"EVAL", expiringHash + args[1]}, args[2:]...), true
		}
		return args, true
	})
	_, client := Wrapped(t, OptionsFor(proxy))
	b := client.B()
	readsOf := func(field string) []rueidis.Cacheable {
		return []rueidis.Cacheable{
			b.Hget().Key("test:h").Field(field).Cache().Pin(),
			b.Hmget().Key("test:h").Field("other", field).Cache().Pin(),
			b.Hexists().Key("test:h").Field(field).Cache().Pin(),
			b.Hstrlen().Key("test:h").Field(field).Cache().Pin(),
			b.Sismember().Key("test:s").Member(field).Cache().Pin(),
			b.Smismember().Key("test:s").Member("other", field).Cache().Pin(),
		}
	}
	for _, command := range append(readsOf("expired"), b.Hgetall().Key("test:h").Cache().Pin()) {
		for range 5 {
			result := client.DoCache(t.Context(), command, time.Hour)
			Check(t, result.Error())
			if result.IsCacheHit() || result.CachePTTL() > 0 {
				t.Errorf("%q is cached for %d ms", command.Commands(), result.CachePTTL())
			}
		}
	}
	for _, command := range readsOf("absent") {
		Eventually(t, fmt.Sprint("a hit of ", command.Commands()), func() bool {
			return client.DoCache(t.Context(), command, time.Hour).IsCacheHit()
		})
	}
}
