package dropin_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/rueidis"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// MGET is answered by L1 or by Redis as a whole, and shares its replies with GET.
func TestRueidisMGet(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	proxy := StartProxy(t, server)
	options := OptionsFor(proxy)
	options.MaxStaleness = Endless
	node, client := Wrapped(t, options)
	var keys, expected []string
	for i := range 100 {
		key, value := fmt.Sprintf("%s%d", Prefix, i), fmt.Sprint("v", i)
		keys, expected = append(keys, key), append(expected, value)
	}
	SetAll(t, server, keys, func(i int) string { return expected[i] })
	Fence(t, node)
	mget := func(keys ...string) rueidis.RedisResult {
		return client.DoCache(Bounded(t), client.B().Mget().Key(keys...).Cache(), time.Hour)
	}
	if got := mget(keys[:97]...); !slices.Equal(Texts(t, got), expected[:97]) || got.IsCacheHit() {
		t.Fatalf("%v, hit %v", got, got.IsCacheHit())
	}
	result := mget(keys...)
	if got := Texts(t, result); !slices.Equal(got, expected) {
		t.Errorf("%v", got)
	}
	elements, err := result.ToArray()
	Check(t, err)
	for i := range elements {
		if hit, left := elements[i].IsCacheHit(), elements[i].CachePTTL(); hit || left <= 0 || left > time.Hour.Milliseconds() {
			t.Errorf("element %d: hit %v, %d ms left", i, hit, left)
		}
	}
	sent := proxy.Requests(func(r Request) bool { return r.Is("MGET") && !r.Link }) // from Redis 8.10, heartbeats send MGET
	if len(sent) != 2 || !slices.Equal(sent[1].Args[1:], keys) || proxy.Count("PTTL") != len(keys) {
		t.Errorf("sent %v", sent)
	}
	if got := mget(keys...); !got.IsCacheHit() || !slices.Equal(Texts(t, got), expected) {
		t.Errorf("all are there: hit %v", got.IsCacheHit())
	}
	for i, key := range keys {
		if value, hit := cachedGet(t, client, key); value != expected[i] || !hit {
			t.Fatalf("GET of %q: %q, hit %v", key, value, hit)
		}
	}
	server.Do(t, "SET", keys[5], "new")
	Fence(t, node)
	expected[5] = "new"
	if got := mget(keys...); !slices.Equal(Texts(t, got), expected) || got.IsCacheHit() {
		t.Errorf("after a write: %v", got)
	}
}

// What may be among the keys of one MGET: a key twice, one that L1 cannot hold, one that is not there, one of another type.
func TestRueidisMGetOfAllKinds(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	options := OptionsFor(server)
	options.MaxStaleness = Endless
	node, client := Wrapped(t, options)
	server.Do(t, "SET", Prefix+"a", "1")
	server.Do(t, "SET", "other:b", "2")
	server.Do(t, "HSET", Prefix+"hash", "f", "v")
	Fence(t, node)
	keys := []string{Prefix + "a", "other:b", Prefix + "none", Prefix + "hash", Prefix + "a"}
	expected := []string{"1", "2", "-", "-", "1"}
	get := func(key string) rueidis.RedisResult {
		return client.DoCache(Bounded(t), client.B().Get().Key(key).Cache(), time.Hour)
	}
	for range 3 {
		result := client.DoCache(Bounded(t), client.B().Mget().Key(keys...).Cache(), time.Hour)
		if got := Texts(t, result); !slices.Equal(got, expected) || result.IsCacheHit() {
			t.Errorf("%v, hit %v", got, result.IsCacheHit())
		}
	}
	if _, failed := rueidis.IsRedisErr(get(Prefix + "hash").Error()); !failed {
		t.Error("GET of a hash takes over the null that MGET has for it")
	}
	if err := get(Prefix + "none").Error(); !rueidis.IsRedisNil(err) || !get(Prefix+"none").IsCacheHit() {
		t.Errorf("GET of what is not there: %v", err)
	}
	if got := Texts(t, client.DoCache(Bounded(t), client.B().Mget().Key(keys...).Cache(), time.Hour)); !slices.Equal(got, expected) {
		t.Errorf("after the error of GET: %v", got)
	}
	server.Do(t, "DEL", Prefix+"hash")
	server.Do(t, "SET", Prefix+"hash", "text")
	Fence(t, node)
	if got := Texts(t, client.DoCache(Bounded(t), client.B().Mget().Key(keys...).Cache(), time.Hour)); got[3] != "text" {
		t.Errorf("after it became a text: %v", got)
	}
}

func TestRueidisDoMultiCache(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	proxy := StartProxy(t, server)
	options := OptionsFor(proxy)
	options.MaxStaleness = Endless
	node, client := Wrapped(t, options)
	server.Do(t, "SET", Prefix+"a", "1")
	server.Do(t, "SET", Prefix+"b", "2", "PX", "100000000")
	server.Do(t, "SET", "other:c", "3")
	server.Do(t, "HSET", Prefix+"hash", "f", "4")
	Fence(t, node)
	b := client.B()
	all := func() []rueidis.CacheableTTL {
		return []rueidis.CacheableTTL{
			rueidis.CT(b.Get().Key(Prefix+"a").Cache(), time.Hour),
			rueidis.CT(b.Hget().Key(Prefix+"hash").Field("f").Cache(), time.Minute),
			rueidis.CT(b.Get().Key("other:c").Cache(), time.Hour),
			rueidis.CT(b.Get().Key(Prefix+"a").Cache(), time.Hour),
			rueidis.CT(b.Mget().Key(Prefix+"a", Prefix+"b").Cache(), time.Hour),
			rueidis.CT(b.Get().Key(Prefix+"none").Cache(), time.Hour),
			rueidis.CT(b.Get().Key(Prefix+"hash").Cache(), time.Hour),
		}
	}
	const expected = `["1" "4" "3" "1" ["1" "2"] "redis nil message" "WRONGTYPE`
	for round := range 2 {
		Fence(t, node) // two commands have read the hash, and only the watermark shows that it did not change in between
		results := client.DoMultiCache(Bounded(t), all()...)
		var got []any
		for _, result := range results {
			value, err := result.ToAny()
			if err != nil {
				value = err.Error()
			}
			got = append(got, value)
		}
		if text := fmt.Sprintf("%q", got); !strings.HasPrefix(text, expected) {
			t.Errorf("round %d: %s", round, text)
		}
		for i, result := range results {
			if hit := result.IsCacheHit(); hit != (round == 1 && i != 2 || i == 3) && i != 4 {
				t.Errorf("round %d: result %d: hit %v", round, i, hit)
			}
		}
	}
	if n := proxy.Count("GET", Prefix+"a"); n != 1 {
		t.Errorf("%d requests for one key", n)
	}
	if results := client.DoMultiCache(Bounded(t)); len(results) != 0 {
		t.Errorf("%v", results)
	}
	values, err := rueidis.MGetCache(client, Bounded(t), time.Hour, []string{Prefix + "a", Prefix + "b", Prefix + "none"})
	Check(t, err)
	a, b2, none := values[Prefix+"a"], values[Prefix+"b"], values[Prefix+"none"]
	if !a.IsCacheHit() || !b2.IsCacheHit() || !none.IsNil() {
		t.Errorf("MGetCache: %v", values)
	}
}

// JSON.MGET shares its replies with JSON.GET of the same path. The server has no JSON: the proxy asks it for plain values instead.
func TestRueidisJSONMGet(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	proxy := StartProxy(t, server)
	proxy.SetIntercept(func(args []string) ([]string, bool) {
		switch args[0] {
		case "JSON.MGET":
			return append([]string{"MGET"}, args[1:len(args)-1]...), true
		case "JSON.GET":
			return []string{"GET", args[1]}, true
		}
		return args, true
	})
	options := OptionsFor(proxy)
	options.MaxStaleness = Endless
	node, client := Wrapped(t, options)
	server.Do(t, "MSET", Prefix+"a", "[1]", Prefix+"b", "[2]")
	Fence(t, node)
	b := client.B()
	for range 2 {
		if got := Texts(t, client.DoCache(Bounded(t), b.JsonMget().Key(Prefix+"a", Prefix+"b").Path("$.x").Cache(), time.Hour)); !slices.Equal(got, []string{"[1]", "[2]"}) {
			t.Errorf("%v", got)
		}
	}
	if !client.DoCache(Bounded(t), b.JsonGet().Key(Prefix+"a").Path("$.x").Cache(), time.Hour).IsCacheHit() {
		t.Error("JSON.GET of the same path is not a hit")
	}
	if client.DoCache(Bounded(t), b.JsonGet().Key(Prefix+"a").Path("$.y").Cache(), time.Hour).IsCacheHit() {
		t.Error("JSON.GET of another path is a hit")
	}
	Fence(t, node) // as in TestRueidisDoMultiCache
	values, err := rueidis.JsonMGetCache(client, Bounded(t), time.Hour, []string{Prefix + "a", Prefix + "b"}, "$.x")
	Check(t, err)
	if a := values[Prefix+"a"]; !a.IsCacheHit() {
		t.Error("JsonMGetCache is not a hit")
	}
	if n := proxy.Count("JSON.MGET"); n != 1 {
		t.Errorf("%d requests", n)
	}
}

// Two calls that want the same keys in opposite orders wait for each other's requests without a deadlock.
func TestRueidisMGetsThatMeet(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	node, client := Wrapped(t, OptionsFor(server))
	var keys []string
	for i := range 20 {
		keys = append(keys, fmt.Sprintf("%s%d", Prefix, i))
		server.Do(t, "SET", keys[i], "0")
	}
	Fence(t, node)
	backwards := slices.Clone(keys)
	slices.Reverse(backwards)
	var working sync.WaitGroup
	for worker := range 8 {
		working.Go(func() {
			for round := range 50 {
				mine := keys
				if worker%2 == 1 {
					mine = backwards
				}
				if round%10 == worker {
					Check(t, client.Do(Bounded(t), client.B().Set().Key(keys[round%20]).Value(fmt.Sprint(round)).Build()).Error())
				}
				if worker%4 < 2 {
					Texts(t, client.DoCache(Bounded(t), client.B().Mget().Key(mine...).Cache(), time.Hour))
				} else if _, err := rueidis.MGetCache(client, Bounded(t), time.Hour, mine); err != nil {
					t.Error(err)
				}
			}
		})
	}
	working.Wait()
}

// A server without JSON shows what was sent: JSON.MGET whatever its path is.
func TestRueidisJSONMGetWithAnEmptyPath(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	_, client := Wrapped(t, OptionsFor(server))
	server.Do(t, "SET", Prefix+"k", "text")
	result := client.DoCache(Bounded(t), client.B().JsonMget().Key(Prefix+"k").Path("").Cache(), time.Hour)
	if err := result.Error(); err == nil || !strings.Contains(err.Error(), "JSON.MGET") {
		t.Errorf("%v, %v", result, err)
	}
}

// rueidis's own helpers treat this client as they treat a cluster's: a command for each key that is written.
func TestRueidisHelpersThatWrite(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	_, client := Wrapped(t, OptionsFor(server))
	server.Do(t, "SET", Prefix+"old", "text")
	failures := rueidis.MSetNX(client, Bounded(t), map[string]string{Prefix + "old": "other", Prefix + "new": "text"})
	if !rueidis.IsRedisNil(failures[Prefix+"old"]) || failures[Prefix+"new"] != nil {
		t.Errorf("%v", failures)
	}
	for _, key := range []string{"old", "new"} {
		if value, ok := Stored(t, server, Prefix+key); !ok || value != "text" {
			t.Errorf("%s is %q, %t", key, value, ok)
		}
	}
}
