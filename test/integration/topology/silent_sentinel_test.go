package topology_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestOpenKeepsItsDeadlineBesideASilentSentinel(t *testing.T) {
	t.Parallel()
	for _, late := range []bool{false, true} {
		RunVirtual(t, fmt.Sprint("StartWithoutRedis ", late), func(t *testing.T) {
			defer time.Sleep(time.Minute) // the last dial ends in the background
			options := nearcache.Options{Prefixes: []string{Prefix}, StartWithoutRedis: late}
			options.Redis.InitAddress, options.Redis.Sentinel.MasterSet = []string{"silent:26379"}, "main"
			options.Redis.DialCtxFn = func(ctx context.Context, _ string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			const deadline = 300 * time.Millisecond
			ctx, cancel := context.WithTimeout(t.Context(), deadline)
			defer cancel()
			began := time.Now()
			client, err := nearcache.Open(ctx, options)
			if took := time.Since(began); took > deadline || (err == nil) != late {
				t.Errorf("Open returned %v after %v", err, took)
			}
			if err == nil {
				CloseNode(t, client)
			}
		})
	}
}
