package dropin_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// bothClients open plain rueidis and the drop-in. A test that runs with both shows that they agree.
var bothClients = map[string]func(rueidis.ClientOption) (rueidis.Client, error){
	"rueidis": func(option rueidis.ClientOption) (rueidis.Client, error) {
		option.DisableCache, option.ForceSingleClient = true, true // the in-memory server has only BCAST
		return rueidis.NewClient(option)
	},
	"drop-in": func(option rueidis.ClientOption) (rueidis.Client, error) {
		options := OptionsAt(option.InitAddress[0])
		options.Redis = option
		return nearcache.NewRueidisWithOptions(options)
	},
}

// withBothClients runs a test in virtual time with each client, on a server that holds retriedKey.
func withBothClients(t *testing.T, name string, test func(t *testing.T, server *Memory, open func(rueidis.ClientOption) rueidis.Client)) {
	for kind, open := range bothClients {
		RunVirtual(t, name+"/"+kind, func(t *testing.T) {
			server := StartMemory(t)
			server.Do(t, "SET", retriedKey, "v")
			test(t, server, func(option rueidis.ClientOption) rueidis.Client {
				client, err := open(option)
				Check(t, err)
				t.Cleanup(client.Close)
				return client
			})
		})
	}
}

const retriedKey = Prefix + "k"

func plainGet(c rueidis.CoreClient) rueidis.Completed { return c.B().Get().Key(retriedKey).Build() }
func cacheable(c rueidis.Client) rueidis.Cacheable    { return c.B().Get().Key(retriedKey).Cache() }
func plainSet(c rueidis.Client) rueidis.Completed {
	return c.B().Set().Key(retriedKey).Value("w").Build()
}

// retriedCalls are the calls that rueidis retries.
var retriedCalls = map[string]func(context.Context, rueidis.Client) error{
	"Do":          func(ctx context.Context, c rueidis.Client) error { return c.Do(ctx, plainGet(c)).Error() },
	"ToRetryable": func(ctx context.Context, c rueidis.Client) error { return c.Do(ctx, plainSet(c).ToRetryable()).Error() },
	"DoMulti": func(ctx context.Context, c rueidis.Client) error {
		return c.DoMulti(ctx, plainSet(c).ToRetryable(), plainGet(c))[1].Error()
	},
	"DoCache": func(ctx context.Context, c rueidis.Client) error {
		return c.DoCache(ctx, cacheable(c), time.Hour).Error()
	},
	"MGET": func(ctx context.Context, c rueidis.Client) error {
		return c.DoCache(ctx, c.B().Mget().Key(retriedKey, Prefix+"other").Cache(), time.Hour).Error()
	},
	"DoMultiCache": func(ctx context.Context, c rueidis.Client) error {
		return c.DoMultiCache(ctx, rueidis.CT(cacheable(c), time.Hour), rueidis.CT(c.B().Strlen().Key(retriedKey).Cache(), time.Hour))[1].Error()
	},
	"DoCache of a node": func(ctx context.Context, c rueidis.Client) (err error) {
		for _, node := range c.Nodes() {
			err = node.DoCache(ctx, cacheable(c), time.Hour).Error()
		}
		return err
	},
}

func TestRueidisRetriesThroughARestart(t *testing.T) {
	t.Parallel()
	for name, call := range retriedCalls {
		withBothClients(t, name, func(t *testing.T, server *Memory, open func(rueidis.ClientOption) rueidis.Client) {
			client := open(OptionsFor(server).Redis)
			server.Kill()
			server.Server.SetLoading(true)
			time.AfterFunc(3*time.Second, func() { server.Refuse(memory.None) })
			time.AfterFunc(6*time.Second, func() { server.Server.SetLoading(false) })
			Check(t, call(t.Context(), client))
		})
	}
}

func TestRueidisFillsAfterItsRetries(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		server.Do(t, "SET", retriedKey, "v")
		_, client := Wrapped(t, OptionsFor(server))
		server.Server.SetLoading(true)
		time.AfterFunc(3*time.Second, func() { server.Server.SetLoading(false) })
		cachedGet(t, client, retriedKey)
		if _, hit := cachedGet(t, client, retriedKey); !hit {
			t.Error("the failed attempts have kept the reply out of L1")
		}
	})
}

func TestRueidisObeysRetryDelay(t *testing.T) {
	t.Parallel()
	for name, call := range retriedCalls {
		withBothClients(t, name, func(t *testing.T, server *Memory, open func(rueidis.ClientOption) rueidis.Client) {
			var asked []int
			option := OptionsFor(server).Redis
			option.RetryDelay = func(attempts int, command rueidis.Completed, err error) time.Duration {
				if refusal, ok := rueidis.IsRedisErr(err); !ok || !refusal.IsLoading() || command.Commands()[1] != retriedKey {
					t.Errorf("RetryDelay gets %q and %v", command.Commands(), err)
				}
				if asked = append(asked, attempts); attempts < 3 {
					return time.Minute
				}
				return -1
			}
			client := open(option)
			server.Server.SetLoading(true)
			began := time.Now()
			err := call(t.Context(), client)
			if took := time.Since(began).Round(time.Minute); err == nil || took != 2*time.Minute || !slices.Equal(slices.Compact(asked), []int{1, 2, 3}) {
				t.Errorf("%v after %v and the attempts %v", err, took, asked)
			}
		})
	}
}

func TestRueidisRetriesEnd(t *testing.T) {
	t.Parallel()
	const limit = 5 * time.Second
	for _, name := range []string{"Do", "DoCache"} {
		ends := func(how string, prepare func(t *testing.T, client rueidis.Client) context.Context, expected func(error) bool) {
			withBothClients(t, name+"/"+how, func(t *testing.T, server *Memory, open func(rueidis.ClientOption) rueidis.Client) {
				client := open(OptionsFor(server).Redis)
				server.Server.SetLoading(true)
				began := time.Now()
				err := retriedCalls[name](prepare(t, client), client)
				if took := time.Since(began); !expected(err) || (took-limit).Abs() > 1100*time.Millisecond {
					t.Errorf("%v after %v", err, took)
				}
			})
		}
		ends("a deadline", func(t *testing.T, _ rueidis.Client) context.Context {
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			t.Cleanup(cancel)
			return ctx
		}, func(err error) bool {
			refusal, ok := rueidis.IsRedisErr(err)
			return ok && refusal.IsLoading() || errors.Is(err, context.DeadlineExceeded)
		})
		ends("a cancellation", func(t *testing.T, _ rueidis.Client) context.Context {
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(limit, cancel)
			return ctx
		}, func(err error) bool { return errors.Is(err, context.Canceled) })
		ends("Close of its only node", func(t *testing.T, client rueidis.Client) context.Context {
			for _, node := range client.Nodes() {
				time.AfterFunc(limit, node.Close)
			}
			return t.Context()
		}, func(err error) bool { return errors.Is(err, rueidis.ErrClosing) })
	}
}

func TestRueidisDoesNotRetryWrites(t *testing.T) {
	t.Parallel()
	withBothClients(t, "refused", func(t *testing.T, server *Memory, open func(rueidis.ClientOption) rueidis.Client) {
		client := open(OptionsFor(server).Redis)
		server.Kill()
		time.Sleep(time.Minute) // each connection has noticed
		began := time.Now()
		for _, result := range append(client.DoMulti(t.Context(), plainGet(client), plainSet(client)), client.Do(t.Context(), plainSet(client))) {
			if _, ok := result.Error().(*net.OpError); !ok || time.Since(began) > 0 { //nolint:errorlint // callers of rueidis may assert the type
				t.Errorf("%T %[1]v after %v", result.Error(), time.Since(began))
			}
		}
	})
}

func TestRueidisDedicatedRetriesOnItsConnection(t *testing.T) {
	t.Parallel()
	withBothClients(t, "GET", func(t *testing.T, server *Memory, open func(rueidis.ClientOption) rueidis.Client) {
		dedicated, _ := open(OptionsFor(server).Redis).Dedicate()
		defer dedicated.Close()
		server.Server.SetLoading(true)
		time.AfterFunc(3*time.Second, func() { server.Server.SetLoading(false) })
		Check(t, dedicated.Do(t.Context(), plainGet(dedicated)).Error())
		server.Kill()
		began := time.Now()
		if err := dedicated.Do(Bounded(t), plainGet(dedicated)).Error(); err == nil || time.Since(began) > 0 {
			t.Errorf("on a broken connection: %v after %v", err, time.Since(began))
		}
	})
}

// A stream dials within its deadline. Dedicate has no context, so Dialer.Timeout bounds its dial.
func TestRueidisDialsOfStreamsAndDedicateAreBounded(t *testing.T) {
	t.Parallel()
	withBothClients(t, "frozen", func(t *testing.T, server *Memory, open func(rueidis.ClientOption) rueidis.Client) {
		client := open(OptionsFor(server).Redis)
		Check(t, server.Pause())
		defer func() { Check(t, server.Resume()) }()
		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		stream := client.DoStream(ctx, plainGet(client))
		if _, err := stream.WriteTo(io.Discard); err == nil || time.Since(began) != time.Second {
			t.Errorf("DoStream: %v after %v", err, time.Since(began))
		}
		began = time.Now()
		err := client.Dedicated(func(d rueidis.DedicatedClient) error { return d.Do(t.Context(), plainGet(d)).Error() })
		if err == nil || time.Since(began) != rueidis.DefaultDialTimeout {
			t.Errorf("Dedicated: %v after %v", err, time.Since(began))
		}
	})
}

// The user has chosen these errors instead of a wait.
func TestRueidisDoesNotRetryWhatTheOptionsFail(t *testing.T) {
	t.Parallel()
	for _, late := range []bool{false, true} {
		RunVirtual(t, fmt.Sprint("StartWithoutRedis ", late), func(t *testing.T) {
			server := StartMemory(t)
			options := OptionsFor(server)
			if options.StartWithoutRedis = late; late {
				server.Kill()
			} else {
				options.OnDisconnect = nearcache.FailReads
			}
			node, client := Wrapped(t, options)
			server.Kill()
			AwaitDown(t, node)
			began := time.Now()
			if err := retriedCalls["DoCache"](Bounded(t), client); err == nil || !late && !errors.Is(err, nearcache.ErrDisconnected) || time.Since(began) > 0 {
				t.Errorf("%v after %v", err, time.Since(began))
			}
		})
	}
}

func TestRueidisSubscribesAgain(t *testing.T) {
	t.Parallel()
	for name, open := range bothClients {
		t.Run(name, func(t *testing.T) {
			server := redistest.Start(t, redistest.Config{})
			option := OptionsFor(server).Redis
			option.Dialer.Timeout = Slow
			client, err := open(option)
			Check(t, err)
			messages, ended := make(chan string, 1), make(chan error, 1)
			go func() {
				ended <- client.Receive(t.Context(), client.B().Subscribe().Channel("news").Build(), func(m rueidis.PubSubMessage) { messages <- m.Message })
			}()
			for _, message := range []string{"first", "second"} {
				server.Do(t, "CLIENT", "KILL", "TYPE", "pubsub")
				Eventually(t, "a subscriber", func() bool {
					receivers := server.Do(t, "PUBLISH", "news", message)
					n, _ := receivers.AsInt64()
					return n == 1 || len(ended) > 0
				})
				if len(ended) > 0 || Receive(t, "the message", messages) != message {
					t.Errorf("the %s message is missing", message)
				}
			}
			client.Close()
			if err := Receive(t, "the end of Receive", ended); !errors.Is(err, rueidis.ErrClosing) {
				t.Errorf("after Close: %v", err)
			}
		})
	}
}

func TestRueidisReturnsARejectedPasswordAsARedisError(t *testing.T) {
	t.Parallel()
	for name, open := range bothClients {
		t.Run(name, func(t *testing.T) {
			server := redistest.Start(t, redistest.Config{Users: []string{"app on >old ~* &* +@all"}})
			option := OptionsFor(server).Redis
			option.Username, option.Password, option.Dialer.Timeout = "app", "old", Slow
			client, err := open(option)
			Check(t, err)
			defer client.Close()
			server.Do(t, "ACL", "SETUSER", "app", "resetpass", ">new")
			server.Do(t, "CLIENT", "KILL", "USER", "app")
			for _, call := range []string{"Do", "DoCache"} {
				err := retriedCalls[call](Bounded(t), client)
				if _, ok := rueidis.IsRedisErr(err); !ok {
					t.Errorf("%s: %T %[2]v", call, err)
				}
				Mentions(t, err, "WRONGPASS")
			}
		})
	}
}

func TestRueidisRetriesInACluster(t *testing.T) {
	t.Parallel()
	var onRetry func(error)
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, func(options *nearcache.Options) {
		options.Redis.RetryDelay = func(_ int, _ rueidis.Completed, err error) time.Duration {
			onRetry(err)
			return 10 * time.Millisecond
		}
	})
	client, err := n.Client.Rueidis()
	Check(t, err)
	n.Write(t, "{a}present", "v")
	slot := n.SlotOf(t, "{a}present")
	mget := func() rueidis.Cacheable {
		return client.B().Mget().Key(Prefix+"{a}present", Prefix+"{a}absent").Cache()
	}
	for name, read := range map[string]func() rueidis.RedisResult{
		"Do":      func() rueidis.RedisResult { return client.Do(Bounded(t), rueidis.Completed(mget())) },
		"DoCache": func() rueidis.RedisResult { return client.DoCache(Bounded(t), mget(), 0) },
	} {
		owner := n.OwnerOf(t, "{a}present")
		next := slices.DeleteFunc(n.Nodes(), func(s *redistest.Server) bool { return s == owner })[0]
		_, err := n.BeginMigration(t.Context(), slot, next)
		Check(t, err)
		Check(t, n.MigrateKeys(t.Context(), slot, owner, next))
		moved := false
		onRetry = func(err error) {
			if refusal, ok := rueidis.IsRedisErr(err); ok && refusal.IsTryAgain() && !moved {
				moved = true
				Check(t, n.EndMigration(t.Context(), slot, next))
			}
		}
		if got := Texts(t, read()); !moved || !slices.Equal(got, []string{"v", "-"}) {
			t.Fatalf("%s: %q; it has seen TRYAGAIN: %v", name, got, moved)
		}
	}
}
