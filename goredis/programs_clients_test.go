//go:build full

package goredis_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"strconv"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
)

// A programClient makes the calls of a generated program. A failed call ends the test.
type programClient struct {
	read              func(name string, args ...string) // a cacheable command
	readEach          func(keys []string)               // a pipeline of GETs
	getAndDelete      func(key string)                  // a pipeline of GET and DEL
	send              func(name, key string, args ...string)
	publishAndReceive func()
	buffer            readBuffer
	close             func()

	newFields int // how many the program has read
}

// dropInOptions make heartbeats as rare as they can be. The few that remain count against the drop-in client.
func (m *meter) dropInOptions() nearcache.Options {
	return nearcache.Options{
		Prefixes: []string{"test:"}, MaxStaleness: 10 * time.Minute, RemoteTimeout: slow,
		MeterProvider: fenceProvider{meter: m},
	}
}

func (s site) openGoRedis(ctx context.Context, t *testing.T, m *meter, dropIn bool) *programClient {
	rdb := redis.NewUniversalClient(&redis.UniversalOptions{
		Addrs: s.addresses(), ReadTimeout: slow,
		Dialer: func(ctx context.Context, _, address string) (net.Conn, error) { return m.dial(ctx, address) },
	})
	closeNear := func(context.Context) error { return nil }
	if dropIn {
		near, err := goredis.AttachWithOptions(t.Context(), rdb, m.dropInOptions())
		check(t, err)
		closeNear = near.Close
	}
	channel := ownChannel(t, dropIn)
	subscription := rdb.Subscribe(ctx, channel)
	_, err := subscription.Receive(ctx)
	check(t, err)
	return &programClient{
		read: func(name string, args ...string) {
			var cmd redis.Cmder
			switch name {
			case "GET":
				cmd = rdb.Get(ctx, args[0])
			case "EXISTS":
				cmd = rdb.Exists(ctx, args[0])
			case "MGET":
				cmd = rdb.MGet(ctx, args...)
			case "HGETALL":
				cmd = rdb.HGetAll(ctx, args[0])
			case "HGET":
				cmd = rdb.HGet(ctx, args[0], args[1])
			}
			check(t, cmd.Err(), redis.Nil)
		},
		readEach: func(keys []string) {
			pipe := rdb.Pipeline()
			for _, key := range keys {
				pipe.Get(ctx, key)
			}
			_, err := pipe.Exec(ctx)
			check(t, err, redis.Nil)
		},
		getAndDelete: func(key string) {
			pipe := rdb.Pipeline()
			pipe.Get(ctx, key)
			pipe.Del(ctx, key)
			_, err := pipe.Exec(ctx)
			check(t, err, redis.Nil)
		},
		send: func(name, key string, args ...string) {
			parts := []any{name, key}
			for _, arg := range args {
				parts = append(parts, arg)
			}
			check(t, rdb.Do(ctx, parts...).Err(), redis.Nil)
		},
		publishAndReceive: func() {
			check(t, rdb.Publish(ctx, channel, "hello").Err())
			_, err := subscription.ReceiveMessage(ctx)
			check(t, err)
		},
		buffer: &goRedisBuffer{rdb: rdb},
		close: func() {
			check(t, subscription.Close())
			check(t, closeNear(ctx))
			check(t, rdb.Close())
		},
	}
}

// ownChannel returns a Pub/Sub channel that no other client uses. A cluster forwards messages asynchronously, so a
// shared channel could deliver those of the previous client.
func ownChannel(t *testing.T, dropIn bool) string { return fmt.Sprintf("news:%s:%t", t.Name(), dropIn) }

func (s site) openRueidis(ctx context.Context, t *testing.T, m *meter, dropIn bool) *programClient {
	options := m.dropInOptions()
	options.Redis = rueidis.ClientOption{
		InitAddress: s.addresses(), DisableCache: !dropIn,
		DialCtxFn: func(ctx context.Context, address string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
			return m.dial(ctx, address)
		},
	}
	connect := func() (rueidis.Client, error) { return rueidis.NewClient(options.Redis) }
	if dropIn {
		connect = func() (rueidis.Client, error) { return nearcache.NewRueidisWithOptions(options) }
	}
	c, err := connect()
	check(t, err)
	channel := ownChannel(t, dropIn)
	subscriber, release := c.Dedicate()
	published := 0
	messages := make(chan string, stepsPerPhase) // surplus messages must not block the hook, for which release waits
	subscriber.SetPubSubHooks(rueidis.PubSubHooks{OnMessage: func(m rueidis.PubSubMessage) { messages <- m.Message }})
	check(t, subscriber.Do(ctx, c.B().Subscribe().Channel(channel).Build()).Error())
	send := func(command rueidis.Completed) { check(t, c.Do(ctx, command).Error(), rueidis.Nil) }
	return &programClient{
		read: func(name string, args ...string) {
			command := rueidis.Cacheable(c.B().Arbitrary(name).Keys(args[0]).Args(args[1:]...).ReadOnly())
			check(t, c.DoCache(ctx, command, time.Hour).Error(), rueidis.Nil)
		},
		readEach: func(keys []string) {
			var commands []rueidis.CacheableTTL
			for _, key := range keys {
				commands = append(commands, rueidis.CT(c.B().Get().Key(key).Cache(), time.Hour))
			}
			for _, result := range c.DoMultiCache(ctx, commands...) {
				check(t, result.Error(), rueidis.Nil)
			}
		},
		getAndDelete: func(key string) {
			for _, result := range c.DoMulti(ctx, c.B().Get().Key(key).Build(), c.B().Del().Key(key).Build()) {
				check(t, result.Error(), rueidis.Nil)
			}
		},
		send: func(name, key string, args ...string) { send(c.B().Arbitrary(name).Keys(key).Args(args...).Build()) },
		publishAndReceive: func() {
			published++
			want := strconv.Itoa(published)
			send(c.B().Publish().Channel(channel).Message(want).Build())
			if got := <-messages; got != want {
				t.Fatalf("the hook got message %s, want %s (drop-in client: %t)", got, want, dropIn)
			}
		},
		buffer: &rueidisBuffer{client: c},
		close: func() {
			release()
			c.Close()
		},
	}
}
