package dropin_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// subscribers are the ways to pass the messages of "chat" to a handler until the test ends.
var subscribers = map[string]func(*testing.T, rueidis.Client, func(rueidis.PubSubMessage)){
	"Receive": func(t *testing.T, c rueidis.Client, handle func(rueidis.PubSubMessage)) { receiveChat(t, c, handle) },
	"dedicated Receive": func(t *testing.T, c rueidis.Client, handle func(rueidis.PubSubMessage)) {
		dedicated, release := c.Dedicate()
		t.Cleanup(release)
		receiveChat(t, dedicated, handle)
	},
	"hooks": func(t *testing.T, c rueidis.Client, handle func(rueidis.PubSubMessage)) {
		dedicated, release := c.Dedicate()
		t.Cleanup(release)
		dedicated.SetPubSubHooks(rueidis.PubSubHooks{OnMessage: handle})
		Check(t, dedicated.Do(t.Context(), c.B().Subscribe().Channel("chat").Build()).Error())
	},
}

// receiveChat returns once Receive has subscribed. The channel gets its result.
func receiveChat(t *testing.T, c rueidis.CoreClient, handle func(rueidis.PubSubMessage)) <-chan error {
	subscribed, ended := make(chan struct{}, 8), make(chan error, 1)
	ctx := rueidis.WithOnSubscriptionHook(t.Context(), func(rueidis.PubSubSubscription) { subscribed <- struct{}{} })
	var receiving sync.WaitGroup
	receiving.Go(func() { ended <- c.Receive(ctx, c.B().Subscribe().Channel("chat").Build(), handle) })
	t.Cleanup(receiving.Wait)
	await(t, subscribed)
	return ended
}

func await[T any](t *testing.T, events <-chan T) (event T) {
	t.Helper()
	select {
	case event = <-events:
	case <-time.After(Patience):
		t.Fatal("nothing has happened")
	}
	return event
}

// publishBurst publishes the numbers from 0 in one step of Redis.
func publishBurst(t *testing.T, server *redistest.Server, messages int) {
	server.Do(t, "EVAL", "for i = 0, ARGV[1] - 1 do redis.call('PUBLISH', 'chat', i) end", "0", fmt.Sprint(messages))
}

func chatClient(t *testing.T) (*redistest.Server, rueidis.Client) {
	server := redistest.Start(t, redistest.Config{})
	options := OptionsFor(server)
	options.MaxStaleness, options.RemoteTimeout = Endless, time.Minute
	OneConnection(&options)
	_, client := Wrapped(t, options)
	return server, client
}

// The burst is longer than every buffer between Redis and the handler, so the handler stops the reading of its connection.
func TestRueidisHandlerReadsDuringABurst(t *testing.T) {
	t.Parallel()
	const burst, senders = 5000, 100
	for name, subscribe := range subscribers {
		t.Run(name, func(t *testing.T) {
			server, client := chatClient(t)
			keys := Numbered(Prefix, senders)
			for _, key := range keys {
				server.Do(t, "SET", key, "Ada")
				warmGet(t, client, key, "Ada")
			}
			handled, misses, published, finished := 0, 0, make(chan struct{}), make(chan struct{})
			subscribe(t, client, func(message rueidis.PubSubMessage) {
				<-published
				result := client.DoCache(t.Context(), client.B().Get().Key(keys[handled%senders]).Cache(), time.Hour)
				if err := result.Error(); err != nil || message.Message != fmt.Sprint(handled) {
					t.Errorf("message %d is %q, and its read has the error %v", handled, message.Message, err)
				}
				if !result.IsCacheHit() {
					misses++
				}
				handled++
				if handled == burst {
					close(finished)
				}
			})
			publishBurst(t, server, burst)
			close(published)
			await(t, finished)
			if misses > burst/4 {
				t.Errorf("%d messages took %d round trips", burst, misses)
			}
		})
	}
}

// Each message announces a write. They arrive in batches of any size.
func TestRueidisHandlerSeesTheWriteOfEachMessage(t *testing.T) {
	t.Parallel()
	const key, writes = Prefix + "version", 300
	for name, subscribe := range subscribers {
		t.Run(name, func(t *testing.T) {
			server := redistest.Start(t, redistest.Config{})
			proxy := StartProxy(t, server)
			options := OptionsFor(proxy)
			options.MaxStaleness, options.RemoteTimeout = Endless, time.Minute
			_, client := Wrapped(t, options)
			server.Do(t, "SET", key, "0")
			warmGet(t, client, key, "0")
			proxy.Hold(LinkReplies)
			defer proxy.Release(LinkReplies)
			finished := make(chan struct{})
			subscribe(t, client, func(message rueidis.PubSubMessage) {
				version, err := client.DoCache(t.Context(), client.B().Get().Key(key).Cache(), time.Hour).AsInt64()
				var announced int64
				_, scanErr := fmt.Sscan(message.Message, &announced)
				if version < announced || errors.Join(err, scanErr) != nil {
					t.Errorf("read version %d after the message %q: %v", version, message.Message, errors.Join(err, scanErr))
				}
				if announced == writes {
					close(finished)
				}
			})
			writer := server.Client(t)
			for range writes {
				script := writer.B().Eval().Script("redis.call('PUBLISH', 'chat', redis.call('INCR', KEYS[1]))")
				Check(t, writer.Do(t.Context(), script.Numkeys(1).Key(key).Build()).NonRedisError())
			}
			await(t, finished)
		})
	}
}

func TestRueidisReceiveEndsAfterItsMessages(t *testing.T) {
	t.Parallel()
	server, client := chatClient(t)
	var messages []string
	unsubscribed := make(chan struct{})
	ended := receiveChat(t, client, func(message rueidis.PubSubMessage) {
		<-unsubscribed
		messages = append(messages, message.Message)
	})
	publishBurst(t, server, 10)
	Check(t, client.Do(t.Context(), client.B().Unsubscribe().Channel("chat").Build()).Error())
	close(unsubscribed)
	Check(t, await(t, ended))
	if !slices.Equal(messages, Numbered("", 10)) {
		t.Errorf("got %q", messages)
	}
}

func TestRueidisReceivePassesPanicsToItsCaller(t *testing.T) {
	t.Parallel()
	server, client := chatClient(t)
	receive := func(ctx context.Context, subscribe rueidis.Completed) (panicked any) {
		defer func() { panicked = recover() }()
		return client.Receive(ctx, subscribe, func(rueidis.PubSubMessage) { panic("in the handler") })
	}
	publishing := rueidis.WithOnSubscriptionHook(t.Context(), func(rueidis.PubSubSubscription) {
		publishBurst(t, server, 3000)
	})
	if got := receive(publishing, client.B().Subscribe().Channel("chat").Build()); got != "in the handler" {
		t.Errorf("got %v", got)
	}
	if got := receive(t.Context(), client.B().Ping().Build()); !strings.Contains(fmt.Sprint(got), "SUBSCRIBE") {
		t.Errorf("got %v", got)
	}
}

// As in rueidis, the hooks run one at a time, in the order of the connection, and before their channel reports its end.
func TestRueidisHooksKeepTheirOrder(t *testing.T) {
	t.Parallel()
	server, client := chatClient(t)
	dedicated, release := client.Dedicate()
	defer release()
	var events []string
	ended := dedicated.SetPubSubHooks(rueidis.PubSubHooks{
		OnMessage:      func(message rueidis.PubSubMessage) { events = append(events, message.Message) },
		OnSubscription: func(change rueidis.PubSubSubscription) { events = append(events, change.Kind) },
	})
	burst := Numbered("", 2000)
	for _, channel := range []string{"chat", "news"} {
		Check(t, dedicated.Do(t.Context(), client.B().Subscribe().Channel(channel).Build()).Error())
		publishBurst(t, server, len(burst))
	}
	Check(t, dedicated.Do(t.Context(), client.B().Ping().Build()).Error())
	server.Do(t, "CLIENT", "KILL", "TYPE", "pubsub")
	if await(t, ended) == nil {
		t.Error("the channel has no error")
	}
	if want := slices.Concat([]string{"subscribe"}, burst, []string{"subscribe"}, burst); !slices.Equal(events, want) {
		t.Errorf("got %d events, want %d in order", len(events), len(want))
	}
}

// rueidis refuses such a pipeline, as if the server were too old, for as long as it has no connection.
func TestRueidisFirstSubscriptionSharesAPipeline(t *testing.T) {
	t.Parallel()
	_, client := chatClient(t)
	results := client.DoMulti(t.Context(),
		client.B().Subscribe().Channel("chat").Build(),
		client.B().Publish().Channel("chat").Message("hi").Build())
	Check(t, results[0].Error())
	if receivers, err := results[1].AsInt64(); receivers != 1 {
		t.Errorf("the message has %d receivers: %v", receivers, err)
	}
}

// A slowHandler counts messages. It begins only once start is closed, and takes a round trip for each message. So a
// whole burst is still waiting when the test goes on.
type slowHandler struct {
	t       *testing.T
	client  rueidis.Client
	start   chan struct{}
	handled atomic.Int32
}

func (h *slowHandler) handle(rueidis.PubSubMessage) {
	select {
	case <-h.start:
	case <-h.t.Context().Done():
	}
	_ = h.client.Do(h.t.Context(), h.client.B().Ping().Build())
	h.handled.Add(1)
}

func TestRueidisReturnHookFollowsTheLastMessage(t *testing.T) {
	t.Parallel()
	const burst = 20
	server := redistest.Start(t, redistest.Config{})
	options := OptionsFor(server)
	options.Redis.DisableRetry = true // or the hook's error would renew the subscription
	_, client := Wrapped(t, options)
	handler, subscribed := &slowHandler{t: t, client: client, start: make(chan struct{})}, make(chan struct{}, 2)
	ctx := rueidis.WithOnSubscriptionHook(t.Context(), func(rueidis.PubSubSubscription) { subscribed <- struct{}{} })
	ctx = rueidis.WithOnReceiveReturnHook(ctx, func(error, rueidis.CommandClient) error {
		return fmt.Errorf("%d handled", handler.handled.Load())
	})
	ended := make(chan error, 1)
	go func() { ended <- client.Receive(ctx, client.B().Subscribe().Channel("chat").Build(), handler.handle) }()
	await(t, subscribed)
	publishBurst(t, server, burst)
	Check(t, client.Do(t.Context(), client.B().Unsubscribe().Channel("chat").Build()).Error())
	close(handler.start)
	if err := await(t, ended); fmt.Sprint(err) != fmt.Sprintf("%d handled", burst) {
		t.Errorf("the hook has returned: %v", err)
	}
}

func TestRueidisDedicatedCloseFollowsTheLastMessage(t *testing.T) {
	t.Parallel()
	const burst = 20
	server, client := chatClient(t)
	handler := &slowHandler{t: t, client: client, start: make(chan struct{})}
	dedicated, release := client.Dedicate()
	defer release()
	dedicated.SetPubSubHooks(rueidis.PubSubHooks{OnMessage: handler.handle})
	Check(t, dedicated.Do(t.Context(), client.B().Subscribe().Channel("chat").Build()).Error())
	publishBurst(t, server, burst)
	Check(t, dedicated.Do(t.Context(), client.B().Ping().Build()).Error())
	close(handler.start)
	dedicated.Close()
	if handled := handler.handled.Load(); handled != burst {
		t.Errorf("Close has returned after %d of %d messages", handled, burst)
	}
}
