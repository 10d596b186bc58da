package broadcast

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

// primary keeps the connections of a transport on the primary that one address leads to. After a failover the address leads to
// another server, and the old one lives on as a replica. The old one still accepts what is published there, and passes it on to
// nobody above it.
//
// A cluster and Sentinel tell their clients where to go. Then there is no guard.
type primary struct {
	guard *conn.Pinned

	mu    sync.Mutex
	moved time.Time // when the connections were given up last
}

// roleInterval is how often the server of a connection that listens is asked whether it is a primary.
const roleInterval = time.Second

var errDemoted = errors.New("broadcast: the server has become a replica: what is published there reaches nobody else")

// askRole is HELLO, which every user may send.
func askRole(client interface{ B() rueidis.Builder }) rueidis.Completed {
	return client.B().Arbitrary("HELLO").Build()
}

// check takes the answer to askRole, which was sent at the given time. If a replica has answered, new connections are made from
// then on, and check returns an error.
func (p *primary) check(sent time.Time, answer rueidis.RedisResult) error {
	if p.guard == nil {
		return nil
	}
	if hello, _ := answer.ToAny(); reply.ParseRole(hello) != reply.Replica {
		return nil // also for a proxy that does not know HELLO
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if sent.After(p.moved) { // else the answer is of a server that has been left
		p.moved = time.Now()
		p.guard.Lost(true)
	}
	return errDemoted
}

// watch asks a connection's server for its role until it is no longer a primary, the connection is lost, or ctx ends.
func (p *primary) watch(ctx context.Context, link rueidis.DedicatedClient, lost <-chan error) error {
	var ask <-chan time.Time
	if p.guard != nil {
		ask = time.Tick(roleInterval)
	}
	for {
		select {
		case err := <-lost:
			return err
		case <-ctx.Done():
			return nil
		case <-ask:
			asking, cancel := context.WithTimeout(ctx, sendTimeout)
			sent := time.Now()
			err := p.check(sent, link.Do(asking, askRole(link)))
			cancel()
			if err != nil {
				return err
			}
		}
	}
}
