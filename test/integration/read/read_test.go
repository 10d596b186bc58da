package read_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestReadThrough(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	database := NewSource(map[string]string{"k": "v"})
	client := Open(t, OptionsFor(server))
	cache := StringCache(t, client, database.Load)
	Want(t, cache, "k", "v") // from the source
	if value, _ := Stored(t, server, Prefix+"k"); value != "v" {
		t.Errorf("Redis holds %q", value)
	}
	Warm(t, cache, "k", "v") // from Redis
	before := StatsOf(client)
	Want(t, cache, "k", "v") // from L1
	after := StatsOf(client)
	if after.LocalHits != before.LocalHits+1 || after.LocalMisses != before.LocalMisses {
		t.Errorf("from %+v to %+v", before, after)
	}
	if after.Loads != 1 || after.RemoteHits == 0 {
		t.Errorf("%+v", after)
	}
	other := StringCache(t, Open(t, OptionsFor(server)), database.Load)
	Want(t, other, "k", "v") // from Redis, on another node
	if n := database.Loads.Load(); n != 1 {
		t.Errorf("%d loads", n)
	}
}

// Values in Redis are what the codec wrote and nothing else.
func TestPlainValues(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	type item struct {
		ID   int    `json:"id"`
		Name string `json:"name,omitempty"`
	}
	numbers := nearcache.Codec[int64]{
		Encode: func(n int64) ([]byte, error) { return binary.BigEndian.AppendUint64(nil, uint64(n)), nil },
		Decode: func(data []byte) (int64, error) {
			if len(data) != 8 {
				return 0, fmt.Errorf("%d bytes", len(data))
			}
			return int64(binary.BigEndian.Uint64(data)), nil
		},
	}
	everyByte := make([]byte, 256)
	for i := range everyByte {
		everyByte[i] = byte(i)
	}
	roundTrip(t, server, NewCache(t, client, nearcache.Config[item]{Name: "json", Prefix: Prefix + "j:"}), item{7, "x"}, `{"id":7,"name":"x"}`)
	roundTrip(t, server, NewCache(t, client, nearcache.Config[item]{Name: "json explicitly", Prefix: Prefix + "e:", Codec: nearcache.JSON[item]()}), item{}, `{"id":0}`)
	roundTrip(t, server, NewCache(t, client, nearcache.Config[string]{Name: "string", Prefix: Prefix + "s:", Codec: nearcache.String()}), "a\x00b\r\n", "a\x00b\r\n")
	roundTrip(t, server, NewCache(t, client, nearcache.Config[string]{Name: "empty", Prefix: Prefix + "0:", Codec: nearcache.String()}), "", "")
	roundTrip(t, server, NewCache(t, client, nearcache.Config[int64]{Name: "own", Prefix: Prefix + "o:", Codec: numbers}), 258, "\x00\x00\x00\x00\x00\x00\x01\x02")

	binaries := NewCache(t, client, nearcache.Config[[]byte]{Name: "bytes", Prefix: Prefix + "b:", Codec: nearcache.Bytes()})
	Check(t, binaries.Set(t.Context(), "k", everyByte))
	if value := Get(t, binaries, "k"); !bytes.Equal(value, everyByte) {
		t.Errorf("%q", value)
	}
	if value, _ := Stored(t, server, Prefix+"b:k"); value != string(everyByte) {
		t.Errorf("Redis holds %q", value)
	}
}

func roundTrip[V comparable](t *testing.T, server *redistest.Server, cache *nearcache.Cache[V], value V, encoded string) {
	t.Helper()
	Check(t, cache.Set(t.Context(), "k", value))
	key := cache.Explain(t.Context(), "k").Key
	if got, ok := Stored(t, server, key); !ok || got != encoded {
		t.Errorf("%s: Redis holds %q, want %q", cache.Name(), got, encoded)
	}
	Warm(t, cache, "k", value)
	server.Do(t, "DEL", key)
	server.Do(t, "SET", key, encoded) // as another program would
	Want(t, cache, "k", value, nearcache.Fresh())
}

func TestKeysWithAnyBytes(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	cache := StringCache(t, client, func(_ context.Context, key string) (string, error) { return "of " + key, nil })
	var keys []string
	var every []byte
	for i := range 256 {
		every = append(every, byte(i))
	}
	keys = append(keys, string(every))
	for _, b := range []byte("\x00\n\r \"$*:\\{}\x7f\x80\xff") {
		keys = append(keys, string([]byte{b}))
	}
	keys = append(keys, "\xff\xfe\x00", "\r\n", "a b", "*?[x]", "{tag}", strings.Repeat("long", 10_000), Prefix)
	items, err := cache.GetMany(t.Context(), keys)
	Check(t, err)
	for _, key := range keys {
		if items[key] != "of "+key {
			t.Errorf("GetMany: %q under %q", items[key], key)
		}
		Want(t, cache, key, "of "+key)
		if value, ok := Stored(t, server, Prefix+key); !ok || value != "of "+key {
			t.Errorf("Redis holds %q under %q", value, key)
		}
		server.Do(t, "SET", Prefix+key, "new of "+key)
	}
	Fence(t, client)
	for _, key := range keys {
		Want(t, cache, key, "new of "+key)
		Check(t, cache.Delete(t.Context(), key))
		Want(t, cache, key, "of "+key)
	}
}

func TestKeysThatAreRefused(t *testing.T) {
	t.Parallel()
	refusesKey(t, "", "empty", `"test:"`, `"test"`)
}

func refusesKey(t *testing.T, key string, words ...string) {
	cache := StringCache(t, Open(t, OptionsFor(StartRedis(t))), nil)
	refused := func(what string, err error) {
		t.Helper()
		if !errors.Is(err, nearcache.ErrInvalidKey) {
			t.Errorf("%s: %v", what, err)
		}
		Mentions(t, err, words...)
	}
	_, err := cache.Get(t.Context(), key)
	refused("Get", err)
	items, err := cache.GetMany(t.Context(), []string{key})
	refused("GetMany", err)
	if len(items) != 0 {
		t.Errorf("GetMany: %d items", len(items))
	}
	refused("Set", cache.Set(t.Context(), key, "v"))
	refused("Delete", cache.Delete(t.Context(), key))
	refused("DeleteMany", cache.DeleteMany(t.Context(), []string{"k", key}))
	refused("Explain", cache.Explain(t.Context(), key).Remote.Err)
}

// tooLong returns a text of 512 MB and one byte that occupies no memory. It is mapped, because the race detector would shadow an allocation.
func tooLong(t *testing.T) string {
	t.Helper()
	data, err := syscall.Mmap(-1, 0, 512<<20+1, syscall.PROT_READ, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	Check(t, err)
	return unsafe.String(&data[0], len(data))
}

func TestWrongType(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	for _, load := range []func(context.Context, string) (string, error){
		nil,
		func(context.Context, string) (string, error) { return "loaded", nil },
	} {
		name := fmt.Sprint("loader ", load != nil)
		cache := NewCache(t, client, nearcache.Config[string]{Name: name, Prefix: Prefix + name, Codec: nearcache.String(), Load: load})
		for kind, command := range map[string][]string{
			"hash": {"HSET", "", "f", "v"}, "list": {"LPUSH", "", "v"}, "set": {"SADD", "", "v"},
			"zset": {"ZADD", "", "1", "v"}, "stream": {"XADD", "", "*", "f", "v"},
		} {
			key := Prefix + name + kind
			command[1] = key
			server.Do(t, command...)
			_, err := cache.Get(t.Context(), kind)
			var wrong *nearcache.WrongTypeError
			if !errors.As(err, &wrong) || wrong.Key != key || wrong.Type != kind {
				t.Errorf("%s, %s: %v", name, kind, err)
				continue
			}
			Mentions(t, err, key, kind, "drop-in client", "prefix of its own")
			if e := cache.Explain(t.Context(), kind); !errors.As(e.Remote.Err, &wrong) {
				t.Errorf("Explain: %v", e)
			}
		}

		// Set replaces whatever is there, as SET does.
		Check(t, cache.Set(t.Context(), "hash", "v"))
		Want(t, cache, "hash", "v")
	}
}

func TestValueThatDoesNotDecode(t *testing.T) {
	t.Parallel()
	type item struct{ N int }

	t.Run("is loaded again", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{})
		logged := new(Logs)
		options := OptionsFor(server)
		options.Logger = logged.Logger()
		client := Open(t, options)
		cache := NewCache(t, client, nearcache.Config[item]{Load: func(context.Context, string) (item, error) { return item{7}, nil }})
		server.Do(t, "SET", Prefix+"k", "this is a secret and no JSON")
		Want(t, cache, "k", item{7})
		if value, _ := Stored(t, server, Prefix+"k"); value != `{"N":7}` {
			t.Errorf("Redis holds %q", value)
		}
		stats := StatsOf(client)
		if stats.Undecodable == 0 || stats.Loads != 1 || stats.RemoteHits != 0 {
			t.Errorf("%+v", stats)
		}
		if text := logged.String(); !strings.Contains(text, "does not decode") || !strings.Contains(text, "cache=test") {
			t.Errorf("the log: %s", text)
		} else if strings.Contains(text, "secret") {
			t.Errorf("the log has the value: %s", text)
		}

		server.Do(t, "SET", Prefix+"many", "neither")
		items, err := cache.GetMany(t.Context(), []string{"k", "many"})
		if err != nil || items["many"] != (item{7}) || items["k"] != (item{7}) {
			t.Errorf("GetMany: %v, %v", items, err)
		}
	})

	t.Run("is never put over a newer one", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{})
		stop := NewCheckpoint(t)
		stop.Arm()
		cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[item]{Load: func(context.Context, string) (item, error) {
			stop.Pass()
			return item{7}, nil
		}})
		server.Do(t, "SET", Prefix+"k", "no JSON")
		first := make(chan error, 1)
		go func() {
			_, err := cache.Get(t.Context(), "k")
			first <- err
		}()
		Receive(t, "the loader runs", stop.Reached)
		server.Do(t, "SET", Prefix+"k", `{"N":8}`)
		stop.Release()
		Check(t, Receive(t, "the read ends", first))
		Want(t, cache, "k", item{8}, nearcache.Fresh())
	})

	t.Run("without a loader is an error", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{})
		client := Open(t, OptionsFor(server))
		cache := NewCache(t, client, nearcache.Config[item]{})
		server.Do(t, "SET", Prefix+"k", "no JSON")
		_, err := cache.Get(t.Context(), "k")
		Mentions(t, err, `"test"`, "decode", `"test:k"`, "invalid character")
		items, err := cache.GetMany(t.Context(), []string{"k"})
		Mentions(t, err, `"k"`, "decode")
		if len(items) != 0 {
			t.Errorf("%v", items)
		}
		if value, _ := Stored(t, server, Prefix+"k"); value != "no JSON" {
			t.Errorf("Redis holds %q: a read has no business to change it", value)
		}
		server.Do(t, "SET", Prefix+"k", `{"N":8}`)
		Want(t, cache, "k", item{8}, nearcache.Fresh())
	})

	t.Run("codec that panics", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{})
		cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{Codec: nearcache.Codec[string]{
			Encode: func(string) ([]byte, error) { panic("no ink") },
			Decode: func([]byte) (string, error) { panic("no glasses") },
		}})
		server.Do(t, "SET", Prefix+"k", "v")
		_, err := cache.Get(t.Context(), "k")
		Mentions(t, err, "Decode panicked", "no glasses")
		Mentions(t, cache.Set(t.Context(), "k", "v"), "Encode panicked", "no ink")
	})
}

func TestSetAndDelete(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	const life = time.Hour
	cache := NewCache(t, client, nearcache.Config[string]{Codec: nearcache.String(), TTL: life})

	Check(t, cache.Set(t.Context(), "k", "v"))
	if e := cache.Explain(t.Context(), "k"); e.Remote.TTL > life || e.Remote.TTL < life-Patience {
		t.Errorf("Set gave the key a life of %v", e.Remote.TTL)
	}
	Want(t, cache, "k", "v")
	Check(t, cache.Delete(t.Context(), "k"))
	Check(t, cache.Delete(t.Context(), "k")) // what is not there is no error
	if _, err := cache.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrNotFound) {
		t.Errorf("%v", err)
	}

	other := StringCache(t, Open(t, OptionsFor(server)), nil)
	keys := []string{"a", "b", "c"}
	for _, key := range keys {
		Check(t, cache.Set(t.Context(), key, "v"))
		Warm(t, other, key, "v")
	}
	dels := Calls(t, server, "del")
	Check(t, cache.DeleteMany(t.Context(), append(keys, "absent", "a")))
	if n := Calls(t, server, "del") - dels; n != 1 {
		t.Errorf("DeleteMany took %d commands", n)
	}
	for _, key := range keys {
		for _, c := range []*nearcache.Cache[string]{cache, other} {
			if _, err := c.Get(t.Context(), key, nearcache.Fresh()); !errors.Is(err, nearcache.ErrNotFound) {
				t.Errorf("%q: %v", key, err)
			}
		}
	}
	Check(t, cache.DeleteMany(t.Context(), nil))
}

func TestValuesThatAreRefused(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	cache := StringCache(t, client, nil)
	for _, test := range []struct {
		value string
		words []string
	}{
		{"\x00nearcache\x00", []string{`"k"`, "leases"}},
		{"\x00nearcache\x00lease\x00x", []string{`"k"`, "leases"}},
		{"\x00nearcache\x00absent", []string{`"k"`, "leases"}},
	} {
		err := cache.Set(t.Context(), "k", test.value)
		if !errors.Is(err, nearcache.ErrInvalidValue) {
			t.Errorf("%q: %v", test.value, err)
		}
		Mentions(t, err, test.words...)
	}
	Check(t, cache.Set(t.Context(), "k", "\x00nearcache"))

	large := NewCache(t, client, nearcache.Config[string]{Name: "large", Prefix: Prefix + "l:", Codec: nearcache.Codec[string]{
		Encode: func(value string) ([]byte, error) { return unsafe.Slice(unsafe.StringData(value), len(value)), nil },
		Decode: func(data []byte) (string, error) { return string(data), nil },
	}})
	err := large.Set(t.Context(), "k", tooLong(t))
	if !errors.Is(err, nearcache.ErrInvalidValue) {
		t.Errorf("%v", err)
	}
	Mentions(t, err, "512 MB", "536870913")

	functions := NewCache(t, client, nearcache.Config[any]{Name: "functions", Prefix: Prefix + "f:"})
	Mentions(t, functions.Set(t.Context(), "k", func() {}), `"functions"`, "encode", `"k"`, "unsupported type")
}

func TestContextOfAWrite(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	proxy := StartProxy(t, server)
	options := OptionsFor(proxy)
	OneConnection(&options)
	client := Open(t, options)
	cache := StringCache(t, client, nil)
	proxy.Hold(DataReplies)
	defer proxy.Release(DataReplies) // Close waits until the deletion is answered
	for name, write := range map[string]func(context.Context) error{
		"Set":    func(ctx context.Context) error { return cache.Set(ctx, "k", "w") },
		"Delete": func(ctx context.Context) error { return cache.Delete(ctx, "k") },
	} {
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- write(ctx) }()
		cancel()
		if err := Receive(t, name+" ends with its context", ended); !errors.Is(err, context.Canceled) {
			t.Errorf("%s: %v", name, err)
		} else {
			Mentions(t, err, `"test"`)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := client.Fence(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("Fence: %v", err)
	}
}
