package harness

import (
	"context"
	"crypto/tls"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
)

func TestOnlyAShortTimeoutOnARealServerExcusesOpen(t *testing.T) {
	var silent, refused error
	Virtual(t, func(t *testing.T) {
		options := OptionsFor(StartMemory(t))
		options.Redis.DialCtxFn = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
			ours, _ := net.Pipe()
			return ours, nil
		}
		_, silent = nearcache.Open(t.Context(), options)
		options.Redis.DialCtxFn = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
			return nil, syscall.ECONNREFUSED
		}
		_, refused = nearcache.Open(t.Context(), options)
	})
	const realServer, virtualServer = "redis:6379", "redis" + virtualDomain
	for name, test := range map[string]struct {
		err     error
		address string
		timeout time.Duration
		want    bool
	}{
		"a short timeout": {silent, realServer, time.Second, true},
		"a long timeout":  {silent, realServer, Slow, false},
		"virtual time":    {silent, virtualServer, time.Second, false},
		"a refused dial":  {refused, realServer, time.Second, false},
	} {
		options := OptionsAt(test.address)
		options.RemoteTimeout = test.timeout
		if got := busyMachineExplains(test.err, options); got != test.want || test.err == nil {
			t.Errorf("%s: the error %v is excused: %v", name, test.err, got)
		}
	}
}
