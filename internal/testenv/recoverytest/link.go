package recoverytest

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/forward"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// roundTrip is long, so that moderate traffic reveals a catch-up that needs too many round trips.
const roundTrip = 20 * time.Millisecond

// A Link is the subscriber's transport, with the faults of its network.
type Link struct {
	Transport broadcast.Transport
	Cut       func() (heal func()) // ends the connections, and refuses new ones
	Stall     func() (heal func()) // stops the delivery without notice
}

// DistantLink returns the link of a transport that reaches the broker's address through proxy. It adds latency.
func DistantLink(t testing.TB, transport broadcast.Transport, proxy *broadcasttest.Proxy, address string) Link {
	t.Helper()
	network, err := forward.New(address)
	testutil.Check(t, err)
	t.Cleanup(network.Close)
	network.Impair(forward.Fault{Latency: roundTrip}, forward.Requests)
	proxy.Lead(network.Addr())
	proxy.Break()
	return Link{
		Transport: transport,
		Cut:       proxy.Refuse,
		Stall:     func() func() { return network.Impair(forward.Fault{Latency: time.Hour}, forward.Replies) },
	}
}
