package connector

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"reflect"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/routetest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// These tests check assumptions of README.md on rueidis alone, so a failure names what has changed.

func openPlain(t *testing.T, option rueidis.ClientOption) rueidis.Client {
	t.Helper()
	option.InitAddress = []string{"memory"}
	option.ForceSingleClient, option.DisableCache, option.DisableRetry = true, true, true
	client, _ := rueidis.NewClient(option) // it comes even with the error of its first dial
	t.Cleanup(client.Close)
	return client
}

// A vetoingContext never ends, but its Err fails.
type vetoingContext struct {
	context.Context
	onErr func()
}

var errVeto = errors.New("veto")

func (c vetoingContext) Err() error {
	c.onErr()
	return errVeto
}

func TestRueidisCallsErrBetweenItsDialAndItsQueue(t *testing.T) {
	for name, write := range writes {
		t.Run(name, func(t *testing.T) {
			routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
				var greeted atomic.Bool
				route.Observe(func(command []string) {
					switch command[0] {
					case "HELLO":
						greeted.Store(true)
					case "SET", "EVALSHA":
						t.Error("rueidis has sent a write without asking Err")
					}
				})
				route.Refuse(memory.All)
				client := openPlain(t, rueidis.ClientOption{DialCtxFn: route.Option().DialCtxFn, PipelineMultiplex: -1})
				route.Refuse(memory.None)
				ctx := vetoingContext{context.Background(), func() {
					if !greeted.Load() {
						t.Error("rueidis has called Err before its handshake")
					}
				}}
				if err := write(ctx, client, "k", "v"); !errors.Is(err, errVeto) {
					t.Errorf("the write returned %v", err)
				}
				time.Sleep(time.Second)
			})
		})
	}
}

func TestRueidisOpensTheExpectedConnections(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	server := memory.New()
	t.Cleanup(server.Close)
	route := server.NewRoute()
	for _, procs := range []int{1, 2, 3, 4, 16} {
		for _, multiplex := range []int{-1, 0, 1, 3} {
			runtime.GOMAXPROCS(procs)
			var dials atomic.Int64
			option := rueidis.ClientOption{PipelineMultiplex: multiplex}
			option.DialCtxFn = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
				dials.Add(1)
				return route.Dial()
			}
			client := openPlain(t, option)
			for range 20 {
				testutil.Check(t, client.Do(t.Context(), client.B().Ping().Build()).Error())
			}
			if n := dials.Load(); n != 1 {
				t.Errorf("commands without a key have used %d connections, want 1", n)
			}
			for range 400 { // one key, so only a random choice reaches all connections
				testutil.Check(t, getShared(t.Context(), client))
			}
			if got, want := dials.Load(), queuesOf(&option, client.Mode()).count; got != want {
				t.Errorf("GOMAXPROCS %d, PipelineMultiplex %d: %d connections, want %d", procs, multiplex, got, want)
			}
		}
	}
}

func TestRueidisMarksSlotsAsExpected(t *testing.T) {
	b := closedClient().B()
	ping, get := b.Ping().Build(), b.Get().Key("k").Build()
	moved := OnFirstConnection(get)
	if ping.Slot() != onFirst || moved.Slot() != onFirst {
		t.Errorf("commands without a key have the slots %d and %d, want %d", ping.Slot(), moved.Slot(), onFirst)
	}
	if get.Slot() == onFirst || !IsEarly(get) {
		t.Errorf("a command with a key has the slot %d", get.Slot())
	}
}

func TestRueidisHasNoUnknownFlag(t *testing.T) {
	known := []string{
		"IsBlock", "IsReadOnly", "IsRetryable", "IsPipe", "IsUnblockOnCancel", // Flags
		"NoReply", "IsUnsub", // cloneSubscription
		"IsWrite", "IsEmpty", "IsOptIn", // nothing to copy
	}
	for method := range reflect.TypeFor[*rueidis.Completed]().Methods() {
		isFlag := method.Type.NumOut() == 1 && method.Type.Out(0).Kind() == reflect.Bool
		if isFlag && !slices.Contains(known, method.Name) {
			t.Errorf("commands have the new flag %s: add it to Flags if a copy must keep it, and to this list", method.Name)
		}
	}
}
