package dropin_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestNewRueidisWithOptions(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		options := OptionsFor(server)
		options.Prefixes, options.MaxStaleness, options.StartWithoutRedis = []string{Prefix + "*"}, 3*time.Second, true
		server.Kill()
		client, err := nearcache.NewRueidisWithOptions(options)
		Check(t, err)
		defer client.Close()
		node, _ := nearcache.FromRueidis(client)
		if got := node.MaxStaleness(); got != options.MaxStaleness {
			t.Errorf("MaxStaleness is %v", got)
		}
		Check(t, server.Restart(t.Context()))
		server.Do(t, "SET", Prefix+"k", "v")
		AwaitReady(t, node)
		warmGet(t, client, Prefix+"k", "v")

		options.MaxStaleness = -1
		_, err = nearcache.NewRueidisWithOptions(options)
		Mentions(t, err, "Options.MaxStaleness")
		options.MaxStaleness, options.RemoteTimeout = 0, -1
		_, err = nearcache.NewRueidisWithOptions(options)
		Mentions(t, err, "Options.RemoteTimeout")
	})
}

func TestNewRueidisStartsWhereRueidisDoes(t *testing.T) {
	t.Parallel()
	for name, disturb := range map[string]func(*Memory, *rueidis.ClientOption){
		"the tracking connection breaks": func(server *Memory, _ *rueidis.ClientOption) {
			server.Refuse(memory.Links)
			time.AfterFunc(3*time.Second, func() { server.Refuse(memory.None) })
		},
		"Redis loads its data": func(server *Memory, option *rueidis.ClientOption) {
			option.ForceSingleClient = true // so rueidis sends no command that is refused
			server.Server.SetLoading(true)
			time.AfterFunc(10*time.Second, func() { server.Server.SetLoading(false) })
		},
		"Redis is frozen": func(server *Memory, _ *rueidis.ClientOption) {
			server.Freeze(memory.All)
			time.AfterFunc(3*time.Second, func() { server.Freeze(memory.None) })
		},
		"a token arrives just before the timeout": func(server *Memory, option *rueidis.ClientOption) {
			server.SetLatency(10 * time.Millisecond)
			until := time.Now().Add(rueidis.DefaultDialTimeout - time.Millisecond)
			option.AuthCredentialsFn = func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
				time.Sleep(time.Until(until))
				return rueidis.AuthCredentials{Password: "token"}, nil
			}
		},
		"the token service hangs": func(_ *Memory, option *rueidis.ClientOption) {
			until := time.Now().Add(7 * time.Second)
			option.AuthCredentialsFn = func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
				time.Sleep(time.Until(until))
				return rueidis.AuthCredentials{Password: "token"}, nil
			}
		},
	} {
		withBothClients(t, name, func(t *testing.T, server *Memory, open func(rueidis.ClientOption) rueidis.Client) {
			option := OptionsFor(server).Redis
			disturb(server, &option)
			Check(t, retriedCalls["DoCache"](Bounded(t), open(option)))
		})
	}
}

func TestNewRueidisGivesUp(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		disturb func(*Memory)
		after   time.Duration
	}{
		"Redis is down":                {(*Memory).Kill, 0},
		"Redis never answers":          {func(server *Memory) { server.Freeze(memory.All) }, rueidis.DefaultDialTimeout},
		"no tracking connection lasts": {func(server *Memory) { server.Refuse(memory.Links) }, rueidis.DefaultDialTimeout},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			c.disturb(server)
			began := time.Now()
			_, err := nearcache.NewRueidis(OptionsFor(server).Redis, Prefix)
			if took := time.Since(began); !errors.Is(err, nearcache.ErrUnavailable) || took.Round(time.Second) != c.after {
				t.Errorf("%v after %v", err, took)
			}
		})
	}
}

// With ConnLifetime, rueidis follows a name while the old server still runs. So does the drop-in, even if it only hits.
func TestRueidisFollowsAMovedName(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const lifetime = 10 * time.Second
		old, next := StartMemory(t), StartMemory(t)
		old.Do(t, "SET", Prefix+"k", "old")
		next.Do(t, "SET", Prefix+"k", "new")
		var target atomic.Pointer[Memory]
		target.Store(old)
		option := OptionsFor(old).Redis
		option.ConnLifetime = lifetime
		option.DialCtxFn = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) { return target.Load().Dial() }
		client, err := nearcache.NewRueidis(option, Prefix)
		Check(t, err)
		defer client.Close()
		warmGet(t, client, Prefix+"k", "old")
		target.Store(next)
		time.Sleep(lifetime + nearcache.DefaultMaxStaleness)
		warmGet(t, client, Prefix+"k", "new")
	})
}

// A loader's reads are fresh by every path, also when they are retried.
func TestRueidisReadsOfALoaderAreFresh(t *testing.T) {
	t.Parallel()
	for name, read := range map[string]func(context.Context, rueidis.Client) (string, error){
		"DoCache": func(ctx context.Context, c rueidis.Client) (string, error) {
			return c.DoCache(ctx, cacheable(c), time.Hour).ToString()
		},
		"DoMultiCache": func(ctx context.Context, c rueidis.Client) (string, error) {
			return c.DoMultiCache(ctx, rueidis.CT(cacheable(c), time.Hour))[0].ToString()
		},
		"MGET": func(ctx context.Context, c rueidis.Client) (string, error) {
			values, err := c.DoCache(ctx, c.B().Mget().Key(retriedKey).Cache(), time.Hour).AsStrSlice()
			return append(values, "")[0], err
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			server.Do(t, "SET", retriedKey, "old")
			options := OptionsFor(server)
			options.MaxStaleness = time.Minute
			node, client := Wrapped(t, options)
			warmGet(t, client, retriedKey, "old")
			cache := NewCache(t, node, nearcache.Config[string]{
				Name: "pages", Prefix: Prefix + "page:", Codec: nearcache.String(),
				Load: func(ctx context.Context, _ string) (string, error) {
					server.Freeze(memory.Links)
					defer server.Freeze(memory.None)
					server.Do(t, "SET", retriedKey, "new")
					cut := sync.OnceFunc(func() { server.Cut(memory.Data) })
					server.Observe(func(command []string) {
						if command[0] == "GET" || command[0] == "MGET" {
							cut()
						}
					})
					return read(ctx, client)
				},
			})
			Want(t, cache, "1", "new")
		})
	}
}

func TestNewRueidisDoesNotOutwaitAScript(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, "CONFIG", "SET", "lua-time-limit", "1")
	option := server.AdminOption()
	option.ForceSingleClient = true
	looping, err := rueidis.NewClient(option)
	Check(t, err)
	var running sync.WaitGroup
	defer running.Wait()
	defer looping.Close()
	defer server.Kill()
	running.Go(func() { looping.Do(t.Context(), looping.B().Eval().Script("while true do end").Numkeys(0).Build()) })
	server.AwaitBusy(t)
	options := OptionsFor(server)
	options.RemoteTimeout, options.Redis.Dialer.Timeout = time.Second, time.Hour
	_, err = nearcache.NewRueidisWithOptions(options)
	if !errors.Is(err, nearcache.ErrUnavailable) {
		t.Errorf("%v", err)
	}
}
