package observe_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/mirror"
)

const privateKey = `ada "the first" @example.com`

// keyedErrors returns errors of the library that name privateKey.
func keyedErrors(t *testing.T, server *Memory, client *nearcache.Client) map[string]error {
	t.Helper()
	ctx, found := t.Context(), make(map[string]error)
	type config = nearcache.Config[*int]
	open := func(name string, c config) *nearcache.Cache[*int] {
		c.Name, c.Prefix = name, Prefix+name+":"
		return NewCache(t, client, c)
	}
	failing := open("failing", config{Load: func(context.Context, string) (*int, error) { return nil, errors.New("down") }})
	_, found["KeyError"] = failing.GetMany(ctx, []string{privateKey})
	_, found["reserved bytes"] = failing.Get(ctx, privateKey+"\x00nearcache\x00")

	var cyclic *nearcache.Cache[*int]
	cyclic = open("cyclic", config{Load: func(ctx context.Context, key string) (*int, error) { return cyclic.Get(ctx, key) }})
	_, found["cycle"] = cyclic.Get(ctx, privateKey)

	causeless := open("causeless", config{LoadMany: func(_ context.Context, keys []string) (map[string]*int, error) {
		return nil, &nearcache.KeyError{Key: keys[0]}
	}})
	_, found["no cause"] = causeless.Get(ctx, privateKey)

	plain := open("plain", config{MaxValueBytes: 4})
	server.Do(t, "SET", Prefix+"plain:"+privateKey, "{")
	_, found["undecodable"] = plain.Get(ctx, privateKey)
	found["oversized"] = plain.Set(ctx, privateKey, new(1234567))
	texts := NewCache(t, client, nearcache.Config[string]{Name: "texts", Prefix: Prefix + "texts:"})
	found["changed"] = texts.Set(ctx, privateKey, "\xff\xfe")
	found["wrong type"] = &nearcache.WrongTypeError{Key: privateKey, Type: "hash"}

	tagged, err := nearcache.NewTagged(client, nearcache.Config[string]{Name: "tagged", Prefix: Prefix + "tagged:", TTL: nearcache.DefaultTTL},
		func(string) []string { return []string{""} })
	Check(t, err)
	_, found["invalid tag"] = tagged.Get(ctx, privateKey)

	mirrored, err := mirror.New(ctx, client, mirror.Config[*int]{Name: "mirrored", Prefix: Prefix + "mirrored:"})
	Check(t, err)
	_, found["mirror"] = mirrored.Get(ctx, privateKey+"\x00nearcache\x00")
	return found
}

// A loader or a handler passes on the errors of its own calls, even as text. The program's own words stay.
func TestLogOmitsTheKeysOfNestedErrors(t *testing.T) {
	const own = `duplicate key "users_pkey"`
	Virtual(t, func(t *testing.T) {
		server, logs := StartMemory(t), new(Logs)
		options := OptionsFor(server)
		options.Logger = logs.Logger()
		client := Open(t, options)
		var failure error
		outer := NewCache(t, client, nearcache.Config[string]{
			Name: "outer", Prefix: Prefix + "outer:",
			Load: func(context.Context, string) (string, error) {
				time.Sleep(time.Second) // the reader leaves
				return "", failure
			},
		})
		network := broadcast.NewNetwork(broadcast.NetworkOptions{})
		bus, err := broadcast.New(broadcast.Options{Transport: network.Transport(), Logger: logs.Logger()})
		Check(t, err)
		t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
		failures := make(chan error, 1)
		_, err = bus.Subscribe(t.Context(), "news", broadcast.Handler{
			Message: func(context.Context, broadcast.Message) error { return <-failures },
		})
		Check(t, err)
		publisher := subscribeToNews(t, network)

		for name, nested := range keyedErrors(t, server, client) {
			Mentions(t, nested, "@example.com")
			before := len(logs.String())
			failure = fmt.Errorf("%s: %v", own, nested) //nolint:errorlint // the text is all that is left
			failures <- failure
			Check(t, publisher.Publish(t.Context(), broadcast.Message{Topic: "news"}))
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			_, _ = outer.Get(ctx, name)
			cancel()
			time.Sleep(time.Minute)
			if log := logs.String()[before:]; strings.Contains(log, "@example.com") || strings.Count(log, "users_pkey") != 2 {
				t.Errorf("%s: the log is %s", name, log)
			}
		}
	})
}
