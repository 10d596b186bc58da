package overload_test

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

func TestCloseEndsTheProbeOfAnUnreachableServer(t *testing.T) {
	// Unlike Virtual, this gives no goroutine time to end.
	virtualtime.Test(t, func(t *testing.T) {
		options := nearcache.Options{Prefixes: []string{Prefix}, StartWithoutRedis: true, Logger: slog.New(slog.DiscardHandler)}
		options.Redis.InitAddress = []string{"unreachable.invalid:1"}
		options.Redis.DialCtxFn = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
			return nil, &net.OpError{Op: "dial", Err: errors.New("no route")}
		}
		client, err := nearcache.Open(t.Context(), options)
		Check(t, err)
		cache := StringCache(t, client, new(source).load)
		Want(t, cache, "a", "a")
		Want(t, cache, "b", "b")
		Check(t, client.Close(t.Context()))
	})
}
