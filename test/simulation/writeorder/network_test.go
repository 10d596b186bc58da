package writeorder

import (
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

func TestAHangingConnectionDeliversAfterTheOthers(t *testing.T) {
	for name, test := range map[string]struct {
		closes, lingers bool
		want            string
	}{
		"it stays open":     {want: "first"},
		"it is closed":      {closes: true, want: "second"},
		"closed, lingering": {closes: true, lingers: true, want: "first"},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			redis := newDeployment(false)
			defer redis.close()
			n := &network{connect: redis.connect, roundTrip: ms, lingers: test.lingers}
			dial := func() net.Conn {
				conn, err := n.dial(t.Context(), firstAddress, nil, nil)
				testutil.Check(t, err)
				return conn
			}
			set := func(conn net.Conn, value string) {
				_, err := fmt.Fprintf(conn, "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n%s\r\n", len(value), value)
				testutil.Check(t, err)
			}
			hanging := dial()
			n.hang(func() time.Duration { return time.Second })
			set(hanging, "first")
			if test.closes {
				testutil.Check(t, hanging.Close())
			}
			set(dial(), "second")

			time.Sleep(2 * ms)
			if got := redis.ask("GET", "k"); got != "second" {
				t.Errorf("%s: during the hang, Redis holds %v", name, got)
			}
			time.Sleep(time.Second)
			if got := redis.ask("GET", "k"); got != test.want {
				t.Errorf("%s: after the hang, Redis holds %v, want %s", name, got, test.want)
			}
		})
	}
}
