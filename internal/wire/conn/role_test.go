package conn

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func TestRoleChecksAvoidRoleWhereItDropsOutput(t *testing.T) {
	for version, wantRole := range map[string]bool{"8.1.6": true, "9.1.0": false} {
		t.Run(version, func(t *testing.T) {
			s := redistest.Start(t, redistest.Config{})
			pinned := newGuard(t, s.Addr(), func(o *Options) {
				o.Redis.DialCtxFn = func(ctx context.Context, to string, d *net.Dialer, _ *tls.Config) (net.Conn, error) {
					conn, err := d.DialContext(ctx, "tcp", to)
					return redistest.AsValkey(conn, version), err
				}
			})
			link(t, pinned)
			client := pinned.FailFast()
			ping := func() error { return client.Do(FromPrimary(t.Context()), client.B().Ping().Build()).Error() }
			testutil.Check(t, ping())
			if sent := strings.Contains(text(t, s, "INFO", "commandstats"), "cmdstat_role"); sent != wantRole {
				t.Errorf("ROLE was sent: %t, want %t", sent, wantRole)
			}
			demote(t, s, redistest.Start(t, redistest.Config{}))
			if err := ping(); !errors.Is(err, ErrNotPrimary) {
				t.Errorf("after a demotion: %v", err)
			}
		})
	}
}
