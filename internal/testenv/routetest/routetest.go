// Package routetest helps to test connections in virtual time, on a route to an in-memory server. Unlike package
// harness, it does not import the library, so the packages that make connections can use it.
package routetest

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// A DialFunc is a rueidis.ClientOption.DialCtxFn.
type DialFunc = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error)

// Virtual runs a test in virtual time, with a route to an in-memory server. The test fails if it leaves a goroutine.
func Virtual(t *testing.T, body func(*testing.T, *memory.Route)) {
	virtualtime.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // rueidis has goroutines that sleep after Close
		server := memory.New()
		t.Cleanup(server.Close)
		body(t, server.NewRoute())
	})
}

// SlowDial returns a dial function that ignores its context.
func SlowDial(route *memory.Route, takes time.Duration, dials *atomic.Int32) DialFunc {
	return func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
		dials.Add(1)
		time.Sleep(takes)
		return route.Dial()
	}
}

// Within calls do with a timeout, and fails the test if do returns later.
func Within(t *testing.T, timeout time.Duration, do func(context.Context) error) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	began := time.Now()
	err := do(ctx)
	if took := time.Since(began); took > timeout {
		t.Errorf("a call with a timeout of %v took %v", timeout, took)
	}
	return err
}

// A Call sends commands through a client.
type Call = func(context.Context, rueidis.Client) error

// SetShared is a Call that writes on a shared connection.
func SetShared(ctx context.Context, c rueidis.Client) error {
	return c.Do(ctx, c.B().Set().Key("k").Value("v").Build()).Error()
}

// GetExclusive is a Call that reads on an exclusive connection.
func GetExclusive(ctx context.Context, c rueidis.Client) error {
	return c.Do(ctx, c.B().Arbitrary("GET").Args("k").Blocking()).NonRedisError()
}

// Burst makes n concurrent reads that ask for exclusive connections.
func Burst(ctx context.Context, t *testing.T, client rueidis.Client, n int) {
	var reading sync.WaitGroup
	for range n {
		reading.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			if err := GetExclusive(ctx, client); err != nil {
				t.Error(err)
			}
		})
	}
	reading.Wait()
}
