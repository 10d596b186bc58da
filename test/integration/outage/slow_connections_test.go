package outage_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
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

// openOnce is Open without the harness's further attempts.
func openOnce(t *testing.T, options nearcache.Options) *nearcache.Client {
	t.Helper()
	client, err := nearcache.Open(t.Context(), options)
	Check(t, err)
	t.Cleanup(func() { CloseNode(t, client) })
	return client
}

func isProbe(command []string) bool {
	return slices.ContainsFunc(command, func(part string) bool { return strings.Contains(part, "nearcache:probe:") })
}

func TestHandshakeSlowerThanRemoteTimeout(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		server.Do(t, "SET", Prefix+"k", "v")
		server.Observe(func(command []string) {
			if command[0] == "HELLO" {
				time.Sleep(1200 * time.Millisecond)
			}
		})
		options := OptionsFor(server)
		options.Redis.Dialer.Timeout = 10 * time.Second
		cache := StringCache(t, openOnce(t, options), nil)
		began := time.Now()
		if _, err := cache.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrUnavailable) || time.Since(began) > nearcache.DefaultRemoteTimeout {
			t.Errorf("the first read returned %v after %v", err, time.Since(began))
		}
		time.Sleep(2 * time.Second)
		Want(t, cache, "k", "v")
	})
}

// A round trip fits into RemoteTimeout, but a handshake does not fit into twice that time.
func TestShortRemoteTimeoutLeavesTimeForADial(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		options := OptionsFor(server)
		options.RemoteTimeout = 50 * time.Millisecond
		client := openOnce(t, options)
		server.SetLatency(20 * time.Millisecond)
		server.Cut(memory.All)
		AwaitDown(t, client)
		AwaitReady(t, client)

		options.Redis.Dialer.Timeout = 2 * options.RemoteTimeout
		_, err := nearcache.Open(t.Context(), options)
		Mentions(t, err, "100ms", "Dialer.Timeout") // an explicit timeout stays
	})
}

// Discovery has timeouts of its own. The in-memory server has neither slots nor sentinels, so these servers are real.
func TestOpenWithDialsSlowerThanRemoteTimeout(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T) rueidis.ClientOption{
		"cluster": func(t *testing.T) rueidis.ClientOption {
			server := startSlotless(t)
			assignAllSlots(t, server)
			return rueidis.ClientOption{InitAddress: []string{server.Addr()}}
		},
		"sentinel": func(t *testing.T) rueidis.ClientOption {
			sentinels := redistest.StartSentinel(t, redistest.SentinelConfig{})
			return rueidis.ClientOption{InitAddress: sentinels.Addresses(), Sentinel: rueidis.SentinelOption{MasterSet: redistest.SentinelMaster}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			options := nearcache.Options{Redis: start(t), Prefixes: []string{Prefix}, RemoteTimeout: 200 * time.Millisecond}
			options.Redis.Dialer.Timeout, options.Redis.Sentinel.Dialer.Timeout, options.Redis.ConnWriteTimeout = Slow, Slow, Slow
			options.Redis.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
				time.Sleep(2 * options.RemoteTimeout)
				return dialer.DialContext(ctx, "tcp", address)
			}
			cache := StringCache(t, openOnce(t, options), nil)
			Eventually(t, "a value is written and read", func() bool {
				err := cache.Set(t.Context(), "k", "v")
				value, _ := cache.Get(t.Context(), "k", nearcache.BypassL1)
				return err == nil && value == "v"
			})
		})
	}
}

// The network stalls at each command of Open in turn, for longer than every timeout but Dialer.Timeout.
func TestOpenOutlastsAStall(t *testing.T) {
	t.Parallel()
	for nth := range int32(20) {
		RunVirtual(t, strconv.Itoa(int(nth)), func(t *testing.T) {
			server := StartMemory(t)
			var commands atomic.Int32
			server.Observe(func([]string) {
				if commands.Add(1) == nth+1 {
					server.Freeze(memory.All)
					time.AfterFunc(5*time.Second, func() { server.Freeze(memory.None) })
				}
			})
			var logs Logs
			options := OptionsFor(server)
			options.Redis.Dialer.Timeout, options.Logger = 10*time.Second, logs.Logger()
			AwaitReady(t, openOnce(t, options))
			if strings.Contains(logs.String(), "not verified") {
				t.Errorf("Open did not prove tracking: %s", logs.String())
			}
		})
	}
}

func TestOpenDuringAWritePause(t *testing.T) {
	t.Parallel()
	for pause, verified := range map[time.Duration]bool{5 * time.Second: true, 30 * time.Second: false} {
		RunVirtual(t, pause.String(), func(t *testing.T) {
			server, end := StartMemory(t), time.Now().Add(pause)
			server.Observe(func(command []string) {
				if isProbe(command) {
					time.Sleep(time.Until(end))
				}
			})
			var logs Logs
			options := OptionsFor(server)
			options.Redis.Dialer.Timeout, options.Logger = 10*time.Second, logs.Logger()
			openOnce(t, options)
			if strings.Contains(logs.String(), "not verified") == verified {
				t.Errorf("tracking must be verified: %v; the log: %s", verified, logs.String())
			}
		})
	}
}

func TestOpenFailsIfTheServerHangsAtTheProbe(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		server.Observe(func(command []string) {
			if isProbe(command) {
				server.Freeze(memory.All)
			}
		})
		if client, err := nearcache.Open(t.Context(), OptionsFor(server)); err == nil {
			CloseNode(t, client)
			t.Error("Open succeeded")
		}
	})
}

func TestCallsKeepTheirDeadlineWhileTheTokenServiceHangs(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var hangs atomic.Bool
		options := OptionsFor(StartMemory(t))
		options.Redis.Dialer.Timeout = 10 * time.Second
		options.Redis.AuthCredentialsFn = func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
			if hangs.Load() {
				time.Sleep(40 * time.Second)
			}
			return rueidis.AuthCredentials{Password: "token"}, nil
		}
		client := Open(t, options)
		cache := StringCache(t, client, loadedLate)
		hangs.Store(true)
		for name, call := range map[string]func(context.Context){
			"Get":     func(ctx context.Context) { _, _ = cache.Get(ctx, "a") },
			"GetMany": func(ctx context.Context) { _, _ = cache.GetMany(ctx, []string{"b", "c"}) },
			"Set":     func(ctx context.Context) { _ = cache.Set(ctx, "d", "v") },
			"Delete":  func(ctx context.Context) { _ = cache.Delete(ctx, "e") },
		} {
			ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
			began := time.Now()
			if call(ctx); time.Since(began) > 300*time.Millisecond {
				t.Errorf("%s took %v", name, time.Since(began))
			}
			cancel()
		}
		hangs.Store(false)
		time.Sleep(15 * time.Second)
		Check(t, cache.Set(t.Context(), "d", "v"))
		AwaitReady(t, client)
	})
}

func TestBurstOfBatchesKeepsTheLimitOfConnections(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const idle, limit = 1 + 2 + 4, 1 + 2 + 32 // tracking, shared and exclusive
		server := StartMemory(t)
		keys := make([]string, 20)
		for i := range keys {
			keys[i] = strconv.Itoa(i)
			_, err := server.Server.Do("SET", Prefix+keys[i], strings.Repeat("x", 2048))
			Check(t, err)
		}
		cache := StringCache(t, Open(t, OptionsFor(server)), nil)
		read := func() {
			if values, err := cache.GetMany(t.Context(), keys, nearcache.NoStore); err != nil || len(values) != len(keys) {
				t.Errorf("%d values, %v", len(values), err)
			}
		}
		read() // the node learns the size of the values
		server.SetLatency(10 * time.Millisecond)
		var reading sync.WaitGroup
		for range 100 {
			reading.Go(read)
		}
		reading.Wait()
		if n := server.Open(); n <= idle || n > limit {
			t.Errorf("%d connections after the burst, want more than %d and at most %d", n, idle, limit)
		}
		time.Sleep(time.Minute)
		if n := server.Open(); n > idle {
			t.Errorf("%d connections after an idle minute, want at most %d", n, idle)
		}
	})
}

func TestSentinelsRejectTheCredentialsOfAuthCredentialsFn(t *testing.T) {
	t.Parallel()
	options := OptionsFor(redistest.Start(t, redistest.Config{Password: "for-sentinels"})) // it rejects HELLO as a sentinel would
	options.Redis.Sentinel = rueidis.SentinelOption{MasterSet: redistest.SentinelMaster, Password: "for-sentinels"}
	options.Redis.AuthCredentialsFn = func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
		return rueidis.AuthCredentials{Password: "for-servers"}, nil
	}
	if _, err := nearcache.Open(t.Context(), options); err == nil || !strings.Contains(err.Error(), "AuthCredentialsFn takes the place of Sentinel.Username and Sentinel.Password") {
		t.Error(err)
	}
}
