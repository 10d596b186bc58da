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

func (p *Pinned) newGeneration(server ID) (gen *generation, err error) {
	gen, err = p.connect(func(ctx context.Context) (*conn, error) { return p.dial(ctx, gen) })
	if gen != nil {
		gen.server, gen.fresh = server, true
	}
	return gen, err
}

// connect returns a generation whose connections come from dial. It dials none yet.
func (p *Pinned) connect(dial func(context.Context) (*conn, error)) (*generation, error) {
	option := p.options.Redis
	option.AlwaysPipelining = false // exclusive connections are faster without it; for shared ones, see callContext
	redis, err := newConnector(option, false, func(ctx context.Context, _ rueidis.ClientOption) (*conn, error) {
		return dial(ctx)
	})
	if redis == nil {
		return nil, err
	}
	return &generation{redis: redis, idle: background.NewSignal()}, nil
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

// drain closes the connections of a retired generation once they are no longer in use. They stay for as long as their
// tenure lasts, and for at most timeout after its end.
func (gen *generation) drain(t *tenure, timeout time.Duration) {
	for gen.isBusy() && t.ended.Err() == nil {
		_ = background.Wait(t.ended, gen.idle)
	}
	if t.ended.Err() != nil {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		for gen.isBusy() && ctx.Err() == nil {
			_ = background.Wait(ctx, gen.idle)
		}
		gen.abort()
	}
	gen.redis.Close() // a stream keeps its connection until it has been read
}

func (gen *generation) isBusy() bool { return gen.calls.Load() > 0 }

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
