package conn

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/keyslot"
)

// A generation is the set of connections to one server.
type generation struct {
	redis rueidis.Client

	server ID   // if it has a run ID, no other server is admitted; guarded by Pinned.mu
	fresh  bool // no connection has been admitted; guarded by Pinned.mu

	cluster bool   // redis is a cluster client
	keyless uint16 // in a cluster: what Slot returns for a command without keys

	calls     atomic.Int64 // in flight
	isRetired atomic.Bool
	idle      background.Signal // signaled when the last call of a retired generation ends
}

func (p *Pinned) newGeneration(server ID) (*generation, error) {
	gen := &generation{server: server, fresh: true, idle: background.NewSignal()}
	option := p.options.Redis
	option.AlwaysPipelining = false // exclusive connections are faster without it; for shared ones, see callContext
	redis, err := newConnector(option, false, func(ctx context.Context, _ rueidis.ClientOption) (*conn, error) {
		return p.dial(ctx, gen)
	})
	if redis == nil {
		return nil, err
	}
	gen.redis = redis
	return gen, nil
}

// pinTo sets the generation's server. The caller holds Pinned.mu.
func (gen *generation) pinTo(server ID) { gen.server = server }

// admitted records that the generation has a connection. The caller holds Pinned.mu.
func (gen *generation) admitted() { gen.fresh = false }

// retire makes acquire fail from now on.
func (gen *generation) retire() { gen.isRetired.Store(true) }

// acquire counts a call. It reports false if the generation is retired.
func (gen *generation) acquire() bool {
	gen.calls.Add(1)
	if gen.isRetired.Load() {
		gen.release()
		return false
	}
	return true
}

func (gen *generation) release() {
	if gen.calls.Add(-1) == 0 && gen.isRetired.Load() {
		gen.idle.Give()
	}
}

// drain waits up to timeout for the calls in flight, and then closes the connections. The generation must be retired.
func (gen *generation) drain(timeout time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for gen.calls.Load() > 0 {
		if background.Wait(ctx, gen.idle) != nil {
			break
		}
	}
	gen.abort()
	gen.redis.Close()
}

// abort closes the connections, even if they are in use.
func (gen *generation) abort() {
	if redis, ok := gen.redis.(*connector); ok {
		redis.abort()
	}
}

// checkSlots returns an error for a command that was built before the client became a cluster client. Such a command
// has neither a slot, nor the cluster client's mark for a command without keys.
func (gen *generation) checkSlots(commands ...rueidis.Completed) error {
	if !gen.cluster {
		return nil
	}
	for i := range commands {
		if slot := commands[i].Slot(); slot >= keyslot.Count && slot != gen.keyless {
			const format = "%.0wthe command was built before the cluster was known: build it anew"
			return &DialError{fmt.Errorf(format, rueidis.ErrNoSlot)}
		}
	}
	return nil
}
