package requests_test

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/mirror"
	"github.com/go-nearcache/nearcache/session"
)

const (
	overwritten = "####"                // what a caller's memory holds after its call
	oneWay      = 10 * time.Millisecond // the latency to Redis, the source and the broker
)

// A caller makes the arguments of one call, and overwrites them afterwards.
type caller struct {
	t          *testing.T
	ctx        context.Context
	id         string // makes the keys unique
	overwrites []func()
	intact     []func() bool // whether the library has left the memory alone since
}

// lend returns a slice whose elements are replaced by next after the call.
func lend[T comparable](c *caller, next T, elements ...T) []T {
	want := slices.Repeat([]T{next}, len(elements))
	c.overwrites = append(c.overwrites, func() { copy(elements, want) })
	c.intact = append(c.intact, func() bool { return slices.Equal(elements, want) })
	return elements
}

func lendMap[K comparable, V any](c *caller, m map[K]V, nextKey K, nextValue V) map[K]V {
	c.overwrites = append(c.overwrites, func() {
		clear(m)
		m[nextKey] = nextValue
	})
	return m
}

func (c *caller) bytes(text string) []byte { return lend(c, overwritten[0], []byte(text)...) }
func (c *caller) text(text string) string  { return rueidis.BinaryString(c.bytes(text)) }
func (c *caller) key(item string) string   { return c.text("tenant" + c.id + "/" + item) }
func (c *caller) fullKeys() []string       { return lend(c, overwritten, c.text(Prefix+"plain:"+c.id)) }

func (c *caller) message() broadcast.Message {
	headers := lendMap(c, map[string]string{c.text("header"): c.text("value")}, overwritten, overwritten)
	return broadcast.Message{Topic: c.text("topic"), Type: c.text("type"), Headers: headers, Payload: c.bytes("payload")}
}

// keep records that the caller will send a command again.
func (c *caller) keep(command rueidis.Completed) {
	want := slices.Clone(command.Commands())
	c.intact = append(c.intact, func() bool { return len(want) > 0 && slices.Equal(command.Commands(), want) })
}

func (c *caller) run(call func(*caller)) {
	call(c)
	for _, overwrite := range c.overwrites {
		overwrite()
	}
	time.Sleep(3 * time.Second)
	for _, intact := range c.intact {
		if !intact() {
			c.t.Errorf("%s: the caller's memory has changed after the call", c.id)
		}
	}
}

// inspect fails the test if the library passes on memory that its caller has overwritten.
func inspect(t *testing.T, where string, values ...any) {
	if text := fmt.Sprintf("%s", values); strings.Contains(text, overwritten) {
		t.Errorf("%s got %q", where, text)
	}
}

func slowSource[K any](t *testing.T) func(context.Context, K) ([]byte, error) {
	return func(_ context.Context, key K) ([]byte, error) {
		time.Sleep(2 * oneWay)
		inspect(t, "the loader", key)
		return []byte("loaded"), nil
	}
}

// itemCache has the methods that all caches share.
type itemCache[K comparable] interface {
	Get(context.Context, K, ...nearcache.ReadOption) ([]byte, error)
	GetItem(context.Context, K, ...nearcache.ReadOption) (nearcache.Item[[]byte], error)
	GetFunc(context.Context, K, func(context.Context, K) ([]byte, error), ...nearcache.ReadOption) ([]byte, error)
	GetMany(context.Context, []K, ...nearcache.ReadOption) (map[K][]byte, error)
	Warm(context.Context, iter.Seq[K], nearcache.BulkOptions) error
	Explain(context.Context, K) nearcache.Explanation
	Set(context.Context, K, []byte, ...nearcache.WriteOption) error
	SetMany(context.Context, map[K][]byte, ...nearcache.WriteOption) error
	Update(context.Context, K, func([]byte, bool) ([]byte, error), ...nearcache.WriteOption) ([]byte, error)
	Touch(context.Context, K, ...nearcache.WriteOption) error
	Delete(context.Context, K) error
	DeleteMany(context.Context, []K) error
	Invalidate(context.Context, ...K) error
}

type callTable = map[string]func(*caller)

func itemCalls[K comparable](t *testing.T, cache itemCache[K], keyOf func(string) K) callTable {
	key := func(c *caller) K { return keyOf(c.key("first")) }
	keys := func(c *caller) []K { return lend(c, keyOf(overwritten), key(c), keyOf(c.key("second"))) }
	return callTable{
		"Get":        func(c *caller) { _, _ = cache.Get(c.ctx, key(c)) },
		"Fresh":      func(c *caller) { _, _ = cache.Get(c.ctx, key(c), nearcache.Fresh()) },
		"NoStore":    func(c *caller) { _, _ = cache.Get(c.ctx, key(c), nearcache.NoStore) },
		"GetItem":    func(c *caller) { _, _ = cache.GetItem(c.ctx, key(c)) },
		"GetFunc":    func(c *caller) { _, _ = cache.GetFunc(c.ctx, key(c), slowSource[K](t)) },
		"GetMany":    func(c *caller) { _, _ = cache.GetMany(c.ctx, keys(c)) },
		"Warm":       func(c *caller) { _ = cache.Warm(c.ctx, slices.Values(keys(c)), nearcache.BulkOptions{}) },
		"Explain":    func(c *caller) { cache.Explain(c.ctx, key(c)) },
		"Set":        func(c *caller) { _ = cache.Set(c.ctx, key(c), c.bytes("value")) },
		"Touch":      func(c *caller) { _ = cache.Touch(c.ctx, key(c)) },
		"Delete":     func(c *caller) { _ = cache.Delete(c.ctx, key(c)) },
		"DeleteMany": func(c *caller) { _ = cache.DeleteMany(c.ctx, keys(c)) },
		"Invalidate": func(c *caller) { _ = cache.Invalidate(c.ctx, keys(c)...) },
		"SetMany": func(c *caller) {
			items := map[K][]byte{key(c): c.bytes("value"), keyOf(c.key("second")): c.bytes("value")}
			_ = cache.SetMany(c.ctx, lendMap(c, items, keyOf(overwritten), nil))
		},
		"Update": func(c *caller) {
			value := c.bytes("value")
			_, _ = cache.Update(c.ctx, key(c), func([]byte, bool) ([]byte, error) { return value, nil })
		},
	}
}

func bytesConfig(t *testing.T) nearcache.Config[[]byte] {
	return nearcache.Config[[]byte]{
		Name: "plain", Prefix: Prefix + "plain:", Codec: nearcache.Bytes(), Load: slowSource[string](t), TTL: time.Minute,
	}
}

func sameKey(key string) string { return key }

func typedCalls(t *testing.T, client *nearcache.Client) callTable {
	config := bytesConfig(t)
	config.FailSafe.MaxAge = time.Hour
	return itemCalls(t, NewCache(t, client, config), sameKey)
}

func writeThroughCalls(t *testing.T, client *nearcache.Client) callTable {
	config := bytesConfig(t)
	config.SourceLag = time.Second
	config.Store = func(_ context.Context, key string, value []byte) error {
		time.Sleep(2 * oneWay)
		inspect(t, "Store", key, value)
		return nil
	}
	config.Remove = func(ctx context.Context, key string) error { return config.Store(ctx, key, nil) }
	return itemCalls(t, NewCache(t, client, config), sameKey)
}

type namedKey string

func typedKeyCalls(t *testing.T, client *nearcache.Client) callTable {
	cache := NewCache(t, client, cachetest.WithKeys[namedKey](bytesConfig(t)))
	return itemCalls(t, cache, func(key string) namedKey { return namedKey(key) })
}

func taggedCalls(t *testing.T, client *nearcache.Client) callTable {
	tagged, err := nearcache.NewTagged(client, bytesConfig(t), func(key string) []string {
		inspect(t, "the tag function", key)
		return strings.Split(key, "/")[:1] // a substring
	})
	Check(t, err)
	calls := itemCalls(t, tagged, sameKey)
	calls["InvalidateTag"] = func(c *caller) { _ = tagged.InvalidateTag(c.ctx, lend(c, overwritten, c.key("tag"))...) }
	calls["Forget"] = func(c *caller) { _ = client.Forget(c.ctx, c.fullKeys()...) }
	return calls
}

func clientCalls(t *testing.T, client *nearcache.Client) callTable {
	NewCache(t, client, bytesConfig(t))
	type pair struct{ A, B string }
	computed, err := derived.New(client, derived.Config[pair, []byte]{Name: "derived", Compute: slowSource[pair](t)})
	Check(t, err)
	mirrored, err := mirror.New(t.Context(), client, mirror.Config[string]{Name: "mirror", Prefix: Prefix + "mirror:"})
	Check(t, err)
	guard, err := session.New(session.Options{Clients: []*nearcache.Client{client}})
	Check(t, err)
	return callTable{
		"Invalidate":       func(c *caller) { _ = client.Invalidate(c.ctx, c.fullKeys()...) },
		"Forget":           func(c *caller) { _ = client.Forget(c.ctx, c.fullKeys()...) },
		"InvalidatePrefix": func(c *caller) { _ = client.InvalidatePrefix(c.ctx, c.fullKeys()[0]) },
		"derived.Get":      func(c *caller) { _, _ = computed.Get(c.ctx, pair{c.key("a"), c.key("b")}) },
		"derived.GetItem":  func(c *caller) { _, _ = computed.GetItem(c.ctx, pair{A: c.key("a")}, nearcache.Fresh()) },
		"mirror.Get":       func(c *caller) { _, _ = mirrored.Get(c.ctx, c.key("a")) },
		"mirror.GetItem":   func(c *caller) { _, _ = mirrored.GetItem(c.ctx, c.key("a"), nearcache.Fresh()) },
		"session.Begin":    func(c *caller) { _, _ = guard.Begin(c.ctx, c.text("token")) },
	}
}

// The bytes of a command's strings are exempt from the rule, so these calls reuse only slices and commands.
func rueidisCalls(t *testing.T, client *nearcache.Client) callTable {
	redis, err := client.Rueidis()
	Check(t, err)
	set := func(key string) rueidis.Completed { return redis.B().Set().Key(Prefix + key).Value("v").Build() }
	get := func(key string) rueidis.CacheableTTL {
		return rueidis.CT(redis.B().Get().Key(Prefix+key).Cache(), time.Minute)
	}
	pipeline := func(c *caller, redis rueidis.CoreClient) {
		first, next := set(c.id), set(overwritten)
		c.keep(next)
		if redis.DoMulti(c.ctx, lend(c, next, first, set(c.id))...)[0].NonRedisError() != nil {
			c.keep(first)
		}
	}
	return callTable{
		"Do": func(c *caller) {
			if command := set(c.id); redis.Do(c.ctx, command).NonRedisError() != nil {
				c.keep(command)
			}
		},
		"DoMulti": func(c *caller) { pipeline(c, redis) },
		"concurrent DoMulti": func(c *caller) {
			go redis.Do(t.Context(), set("other"))
			time.Sleep(time.Millisecond)
			pipeline(c, redis)
		},
		"dedicated DoMulti": func(c *caller) {
			dedicated, _ := redis.Dedicate()
			time.AfterFunc(time.Second, dedicated.Close)
			pipeline(c, dedicated)
		},
		"DoCache": func(c *caller) {
			read := get(c.id)
			redis.DoCache(c.ctx, read.Cmd, read.TTL)
			lend(c, overwritten, read.Cmd.Commands()...)
		},
		"DoMultiCache": func(c *caller) { redis.DoMultiCache(c.ctx, lend(c, get(overwritten), get(c.id), get("other"))...) },
	}
}

// slowBroker delays the calls of a transport.
type slowBroker struct {
	broadcast.Transport
	t *testing.T
}

func (b slowBroker) Send(ctx context.Context, frame broadcast.Frame) error {
	time.Sleep(2 * oneWay)
	inspect(b.t, "the broker", frame.Topic, frame.Data)
	return b.Transport.Send(ctx, frame)
}

func (b slowBroker) Listen(ctx context.Context, topic string, to broadcast.Receiver) (broadcast.Listener, error) {
	time.Sleep(2 * oneWay)
	inspect(b.t, "the broker", topic)
	return b.Transport.Listen(ctx, topic, to)
}

func busCalls(t *testing.T, _ *nearcache.Client) callTable {
	network := broadcast.NewNetwork(broadcast.NetworkOptions{})
	bus, err := broadcast.New(broadcast.Options{Transport: slowBroker{network.Transport(), t}})
	Check(t, err)
	t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
	topic, err := broadcast.NewTopic(bus, broadcast.TopicOptions[[]string]{Name: "typed"})
	Check(t, err)
	handle := broadcast.Handler{Message: func(_ context.Context, m broadcast.Message) error {
		inspect(t, "the handler", m.Topic, m.Type, m.Headers, m.Payload)
		return nil
	}}
	_, err = bus.Subscribe(t.Context(), "topic", handle, broadcast.ReceiveOwn())
	Check(t, err)
	return callTable{
		"Publish": func(c *caller) { _ = bus.Publish(c.ctx, c.message()) },
		"queued Publish": func(c *caller) {
			_ = bus.Enqueue(c.ctx, c.message())
			time.Sleep(time.Millisecond)
			_ = bus.Publish(c.ctx, c.message())
		},
		"Enqueue":       func(c *caller) { _ = bus.Enqueue(c.ctx, c.message()) },
		"Request":       func(c *caller) { _, _ = bus.Request(c.ctx, c.message()) },
		"Subscribe":     func(c *caller) { _, _ = bus.Subscribe(c.ctx, c.text(c.id), handle) },
		"Topic.Publish": func(c *caller) { _ = topic.Publish(c.ctx, c.fullKeys()) },
		"Topic.Enqueue": func(c *caller) { _ = topic.Enqueue(c.ctx, c.fullKeys()) },
	}
}

// Each call times out in each of its round trips. Redis, the source and the broker must not see what the caller writes
// afterwards. The race detector also finds reads without such an effect. Module goredis tests its own client.
func TestArgumentsMayBeOverwrittenAfterTheCall(t *testing.T) {
	faults := map[string]func(*Memory){
		"slow":   func(*Memory) {},
		"redial": func(redis *Memory) { redis.Cut(memory.Data) },
		"outage": func(redis *Memory) {
			redis.Refuse(memory.All)
			redis.Cut(memory.All)
			time.AfterFunc(time.Second/2, func() { redis.Refuse(memory.None) })
		},
	}
	for kind, callsOf := range map[string]func(*testing.T, *nearcache.Client) callTable{
		"typed": typedCalls, "write-through": writeThroughCalls, "typed keys": typedKeyCalls, "tagged": taggedCalls,
		"client": clientCalls, "rueidis": rueidisCalls, "bus": busCalls,
	} {
		for faultName, fault := range faults {
			if kind == "bus" && faultName != "slow" { // its broker is not Redis
				continue
			}
			RunVirtual(t, kind+", "+faultName, func(t *testing.T) {
				redis := StartMemory(t)
				redis.Observe(func(command []string) { inspect(t, "Redis", command) })
				options := OptionsFor(redis)
				// Few heartbeats and small connections make the test cheaper.
				options.MaxStaleness, options.Redis.RingScaleEachConn = time.Minute, 4
				options.Redis.ReadBufferEachConn, options.Redis.WriteBufferEachConn = 1024, 1024
				calls := callsOf(t, Open(t, options))
				redis.SetLatency(oneWay)
				for _, name := range slices.Sorted(maps.Keys(calls)) {
					for timeout := -oneWay; timeout < 12*oneWay; timeout += 2 * oneWay {
						fault(redis)
						time.Sleep(time.Millisecond) // the client notices the closed connections
						ctx, cancel := context.WithTimeout(t.Context(), timeout)
						c, failed := &caller{t: t, ctx: ctx, id: fmt.Sprint(name, timeout)}, t.Failed()
						c.run(calls[name])
						cancel()
						if t.Failed() && !failed {
							t.Logf("the first failure was in %s, with a timeout of %v", name, timeout)
						}
					}
				}
				time.Sleep(time.Minute) // pending deletions arrive
			})
		}
	}
}
