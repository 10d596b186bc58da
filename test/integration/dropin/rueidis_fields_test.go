package dropin_test

import (
	"fmt"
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
