package dropin_test

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// told collects what OnInvalidations is called with: keys, or "everything".
type told chan string

func (c told) onInvalidations(keys []rueidis.RedisMessage) {
	if keys == nil {
		c <- "everything"
	}
	for _, key := range keys {
		name, err := key.ToString()
		if err != nil {
			name = err.Error()
		}
		c <- name
	}
}

// until returns what was told before something, which has to come.
func (c told) until(t *testing.T, last string) (before []string) {
	t.Helper()
	for {
		got := Receive(t, "the announcement of "+last, c)
		if got == last {
			return before
		}
		before = append(before, got)
	}
}

// Whoever waits for OnInvalidations is woken as rueidis would wake him, and L1 has forgotten the key by then.
func TestRueidisOnInvalidations(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	calls := make(told, 1000)
	options := OptionsFor(server)
	clients := make(chan rueidis.Client, 1)
	options.Redis.OnInvalidations = func(keys []rueidis.RedisMessage) {
		for _, message := range keys {
			if key, _ := message.ToString(); key == "test:counter" { // reading in the function must not wait for the link
				client := <-clients
				clients <- client
				value, err := client.DoCache(t.Context(), client.B().Get().Key(key).Cache(), time.Hour).ToString()
				calls <- "read " + value
				if err != nil {
					t.Error(err)
				}
			}
		}
		calls.onInvalidations(keys)
		if len(keys) > 0 {
			panic("a function of the user's") // ends nothing
		}
	}
	node, client := Wrapped(t, options)
	clients <- client
	server.Do(t, "SET", "test:a", "1")
	calls.until(t, "test:a")
	for i := range 20 {
		n := strconv.Itoa(i)
		server.Do(t, "SET", "test:counter", n)
		calls.until(t, "read "+n)
		calls.until(t, "test:counter")
	}
	server.Do(t, "FLUSHALL")
	calls.until(t, "everything")
	CloseNode(t, node)
	calls.until(t, "everything")
}

// With OPTOUT the connections track what is read on them by any command, and with NOLOOP they are not told of their own writes.
func TestRueidisOnInvalidationsOfItsConnections(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	calls := make(told, 1000)
	options := OptionsFor(server)
	OneConnection(&options)
	options.Redis.OnInvalidations = calls.onInvalidations
	options.Redis.ClientTrackingOptions = []string{"OPTOUT", "NOLOOP"}
	_, client := Wrapped(t, options)
	b := client.B()
	set := func(key string) { Check(t, client.Do(Bounded(t), b.Set().Key(key).Value("v").Build()).Error()) }
	read := func(key string) { Check(t, client.Do(Bounded(t), b.Get().Key(key).Build()).Error()) }
	for _, key := range []string{"elsewhere:mine", "elsewhere:other"} {
		set(key)
		read(key)
	}
	set("elsewhere:mine")
	server.Do(t, "SET", "elsewhere:other", "w")
	if before := calls.until(t, "elsewhere:other"); slices.Contains(before, "elsewhere:mine") {
		t.Errorf("told of its own write: %q", before)
	}
	set("test:cached")
	warmGet(t, client, "test:cached", "v")
	server.Do(t, "SET", "test:cached", "w")
	calls.until(t, "test:cached")
	if value, _ := cachedGet(t, client, "test:cached"); value != "w" {
		t.Errorf("read %q after its change was announced", value)
	}
}

func TestRueidisRefusesTrackingOptions(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		for _, tracking := range [][]string{{"REDIRECT", "5"}, {"NOLOOP"}, {"OPTIN", "noloop"}} {
			options := OptionsFor(server)
			options.Redis.ClientTrackingOptions = tracking
			_, err := Open(t, options).Rueidis()
			Check(t, err) // nobody is to be told
			options.Redis.OnInvalidations = make(told, 1000).onInvalidations
			if client, err := nearcache.NewRueidis(options.Redis, options.Prefixes...); err == nil {
				client.Close()
				t.Errorf("%q is accepted", tracking)
			} else {
				Mentions(t, err, "Redis.ClientTrackingOptions", tracking[len(tracking)-1], "leave")
			}
		}
	})
}
