package dropin_test

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// wantMGet checks rueidis.MGet on keys in several slots, of which two share one.
func wantMGet(t *testing.T, server Redis, client rueidis.Client) {
	t.Helper()
	server.Do(t, "MSET", "test:{a}1", "1", "test:b", "2", "test:{a}3", "3")
	want := map[string]string{"test:{a}1": "1", "test:b": "2", "test:{a}3": "3", "test:none": ""}
	values, err := rueidis.MGet(client, t.Context(), slices.Collect(maps.Keys(want)))
	Check(t, err)
	got := map[string]string{}
	for key, value := range values {
		got[key], _ = value.ToString()
	}
	if !maps.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestRueidisHelpersAreAtomicOnOneServer(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, "SET", "test:held", "v")
	proxy := StartProxy(t, server)
	_, client := Wrapped(t, OptionsFor(proxy))
	ctx, b := t.Context(), client.B()
	wantSent := func(want int, command string, call func()) {
		t.Helper()
		isData := func(r Request) bool { return r.Is(command) && !r.Link } // from Redis 8.10, heartbeats send MGET
		before := len(proxy.Requests(isData))
		call()
		if got := len(proxy.Requests(isData)) - before; got != want {
			t.Errorf("%s was sent %d times, want %d", command, got, want)
		}
	}
	wantSent(1, "MGET", func() { wantMGet(t, server, client) })

	warmGet(t, client, "test:held", "v")
	keys := []string{"test:held", "test:b"}
	wantSent(1, "EXEC", func() { Check(t, rueidis.MDel(client, ctx, keys)["test:held"]) })
	if err := client.DoCache(ctx, b.Get().Key("test:held").Cache(), time.Hour).Error(); !rueidis.IsRedisNil(err) {
		t.Errorf("a read after MDel: %v", err)
	}
	wantSent(1, "EXEC", func() { Check(t, rueidis.MUnlink(client, ctx, keys)["test:held"]) })

	wantSent(1, "EXEC", func() { rueidis.MUnlink(client, ctx, Numbered("old:", 10_000)) })
	wantSent(0, "EXEC", func() { rueidis.MUnlink(client, ctx, Numbered("old:", 10_001)) })

	// The program's own chunks stay apart.
	wantSent(2, "MGET", func() { client.DoMulti(ctx, b.Mget().Key("a", "b").Build(), b.Mget().Key("c", "d").Build()) })
	wantSent(2, "MGET", func() { client.DoMulti(ctx, b.Mget().Key("{a}1").Build(), b.Mget().Key("{a}2").Build()) })
	wantSent(0, "EXEC", func() { client.DoMulti(ctx, b.Del().Key("a", "b").Build(), b.Del().Key("c", "d").Build()) })
}

// Each command of a merged pipeline gets its own reply, also if the server refuses the merged form.
func TestRueidisMergedPipelinesKeepTheirReplies(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ setUp, want string }{
		"accepted":      {"PING", "[v] [<nil>] 1 0"},
		"MULTI denied":  {"ACL SETUSER default -multi", "[v] [<nil>] 1 0"},
		"EXEC denied":   {"ACL SETUSER default -exec", "[v] [<nil>] 1 0"},
		"a key denied":  {"ACL SETUSER default resetkeys ~test:*", "[v] NOPERM 1 NOPERM"},
		"out of memory": {"CONFIG SET maxmemory 1", "[v] [<nil>] 1 0"},
	} {
		t.Run(name, func(t *testing.T) {
			server := redistest.Start(t, redistest.Config{})
			_, client := Wrapped(t, OptionsFor(server))
			server.Do(t, "SET", "test:a", "v")
			server.Do(t, strings.Fields(c.setUp)...)
			b := client.B()
			reads := client.DoMulti(t.Context(), b.Mget().Key("test:a").Build(), b.Mget().Key("other").Build())
			deletions := client.DoMulti(t.Context(), b.Del().Key("test:a").Build(), b.Del().Key("other").Build())
			var replies []string
			for _, result := range slices.Concat(reads, deletions) {
				value, err := result.ToAny()
				if err != nil {
					value = strings.Fields(err.Error())[0]
				}
				replies = append(replies, fmt.Sprint(value))
			}
			if got := strings.Join(replies, " "); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

// The calls of these helpers equal a program's own pipelines, so each key gets its own reply. That differs from
// rueidis: see docs/drop-in.md#requirements-and-settings, and the comment of nearcache.NewRueidis.
func TestRueidisHelpersThatAnswerForEachKey(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, "HSET", "test:hash", "field", "v")
	options := OptionsFor(server)
	options.Redis.DisableCache, options.Logger = true, slog.New(slog.DiscardHandler)
	_, client := newRueidis(t, options)
	ctx, b, keys := t.Context(), client.B(), []string{"test:hash", "other"}

	values, err := rueidis.MGetCache(client, ctx, time.Hour, keys)
	Check(t, err)
	if hash := values["test:hash"]; !reply.Is(hash.Error(), reply.WrongType) {
		t.Errorf("MGetCache of a hash: %s", &hash)
	}
	values, err = rueidis.MGet(client, ctx, keys)
	Check(t, err)
	if hash := values["test:hash"]; !hash.IsNil() {
		t.Errorf("MGet of a hash: %s", &hash)
	}

	server.Do(t, "ACL", "SETUSER", "default", "resetkeys", "~test:*")
	exists := func() bool {
		found, err := client.Do(ctx, b.Exists().Key("test:hash").Build()).AsBool()
		Check(t, err)
		return found
	}
	err = client.Do(ctx, b.Del().Key(keys...).Build()).Error()
	if !reply.IsDenied(err) || !exists() {
		t.Errorf("one DEL must delete nothing: %v", err)
	}
	failures := rueidis.MDel(client, ctx, keys)
	if failures["test:hash"] != nil || !reply.IsDenied(failures["other"]) || exists() {
		t.Errorf("MDel must delete the allowed key and report the other: %v", failures)
	}
}
