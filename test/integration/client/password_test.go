package client_test

import (
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/tracking"
)

// A password that also occurs in the text of errors changes nothing but that text.
func TestOrdinaryWordsAsPasswords(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	for _, word := range []string{"redis", "nil", "user", "command", "key", "NOPERM", "script", "e"} {
		t.Run(word, func(t *testing.T) {
			server.Do(t, "FLUSHALL")
			server.Do(t, "SCRIPT", "FLUSH")
			server.Do(t, "ACL", "SETUSER", "app", "reset", "on", ">"+word, "~*", "+@all")
			options := OptionsFor(server)
			options.Redis.Username, options.Redis.Password = "app", word
			Check(t, everything(Bounded(t), Open(t, options)))

			server.Do(t, "ACL", "SETUSER", "app", "-set", "-eval", "-evalsha")
			client := Open(t, options) // the probe is refused
			cache := NewCache(t, client, nearcache.Config[string]{Codec: nearcache.String(), Load: FromSource, SourceLag: time.Second})
			Check(t, cache.Delete(t.Context(), "k")) // its tombstone is refused
			err := cache.Set(t.Context(), "k", "v")
			if reply, ok := errors.AsType[*rueidis.RedisError](err); !ok || strings.Contains(reply.Error(), word) {
				t.Errorf("Set: %v; the reply: %v", err, reply)
			}
			if refusals := client.Health().Refusals; len(refusals) != 1 || refusals[0].Reason != nearcache.RefusesRights {
				t.Errorf("refusals: %v", refusals)
			}
			server.Do(t, "LPUSH", Prefix+"list", "x")
			_, err = cache.Get(t.Context(), "list")
			if _, ok := errors.AsType[*nearcache.WrongTypeError](err); !ok {
				t.Errorf("Get of a list: %v", err)
			}
		})
	}
}

func TestPasswordInTheTextOfANetworkError(t *testing.T) {
	t.Parallel()
	options := OptionsAt(Nowhere(t))
	options.Redis.InitAddress = append(options.Redis.InitAddress, Nowhere(t))
	options.Redis.Password = "connect"
	_, err := nearcache.Open(Bounded(t), options)
	if !errors.As(err, new(*tracking.LinkError)) || !errors.As(err, new(*net.OpError)) {
		t.Errorf("%v has lost its types", err)
	}
}
