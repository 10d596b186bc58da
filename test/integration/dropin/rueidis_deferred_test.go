package dropin_test

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// With ForceSingleClient, NewRueidis returns a client beside its error. Any method may be that client's first.
func TestEveryMethodOpensAClientThatStartedWithoutRedis(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	get := func(c rueidis.Client) rueidis.Completed { return c.B().Get().Key(Prefix + "k").Build() }
	text := func(stream rueidis.RedisResultStream) (string, error) {
		var value strings.Builder
		_, err := stream.WriteTo(&value)
		return value.String(), err
	}
	for name, read := range map[string]func(rueidis.Client) (string, error){
		"Do":            func(c rueidis.Client) (string, error) { return c.Do(ctx, get(c)).ToString() },
		"DoMulti":       func(c rueidis.Client) (string, error) { return c.DoMulti(ctx, get(c))[0].ToString() },
		"DoStream":      func(c rueidis.Client) (string, error) { return text(c.DoStream(ctx, get(c))) },
		"DoMultiStream": func(c rueidis.Client) (string, error) { return text(c.DoMultiStream(ctx, get(c))) },
		"DoMultiCache": func(c rueidis.Client) (string, error) {
			return c.DoMultiCache(ctx, rueidis.CT(c.B().Get().Key(Prefix+"k").Cache(), time.Minute))[0].ToString()
		},
		"Dedicated": func(c rueidis.Client) (value string, err error) {
			outer := c.Dedicated(func(dedicated rueidis.DedicatedClient) error {
				value, err = dedicated.Do(ctx, get(c)).ToString()
				return nil
			})
			return value, cmp.Or(outer, err)
		},
		"Dedicate": func(c rueidis.Client) (string, error) {
			dedicated, release := c.Dedicate()
			defer release()
			return dedicated.Do(ctx, get(c)).ToString()
		},
		"Nodes": func(c rueidis.Client) (value string, err error) {
			for _, node := range c.Nodes() {
				value, err = node.Do(ctx, get(c)).ToString()
			}
			return value, err
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			server.Do(t, "SET", Prefix+"k", "value")
			client := startedWithout(t, server)
			server.Refuse(memory.None)
			if value, err := read(client); value != "value" || err != nil {
				t.Errorf("got %q and the error %v", value, err)
			}
		})
	}
}

func TestReceiveFailsUntilRedisHasStarted(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := startedWithout(t, StartMemory(t))
		subscribe := client.B().Subscribe().Channel("news").Build()
		err := client.Receive(t.Context(), subscribe, func(rueidis.PubSubMessage) {})
		if !errors.Is(err, nearcache.ErrUnavailable) {
			t.Errorf("Receive returned %v", err)
		}
	})
}

// startedWithout stops the server, and returns the client that comes with the error of NewRueidis.
func startedWithout(t *testing.T, server *Memory) rueidis.Client {
	server.Kill()
	option := OptionsFor(server).Redis
	option.ForceSingleClient = true
	client, err := nearcache.NewRueidis(option, Prefix)
	if !errors.Is(err, nearcache.ErrUnavailable) || client.Mode() != rueidis.ClientModeStandalone {
		t.Fatalf("NewRueidis returned %v", err)
	}
	t.Cleanup(client.Close)
	return client
}
