package goredis

import (
	"context"
	"errors"
	"reflect"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/internal/adapter"
	"github.com/go-nearcache/nearcache/localcache"
)

// After a failover behind one address, go-redis may keep connections to the demoted server, which still answers reads. While that is likely, reads ask for the role first.

// doubtTime is how long reads ask for the role after the last sign of a failover.
const doubtTime = time.Minute

func (h *hook) doubt() { h.doubtUntil.Store(int64(localcache.Now().Add(doubtTime))) }

// needsRole reports whether a replica must not answer an exchange. That holds for reads with a bound of their own. For plain reads under the prefixes it holds while the
// tracking connection is late or down, and after it has moved to another server. A replica in a cluster redirects readers by itself.
func (h *hook) needsRole(q *adapter.Query, e *adapter.Effects) bool {
	switch {
	case h.cluster:
		return false
	case q.Bounded():
		return e.ReadsValues()
	case !e.ReadsCachedKeys() || h.cache.Closed():
		return false
	}
	tracking := h.cache.Tracking()
	if tracking.Degraded {
		return false
	}
	if before := h.process.Load(); before == nil || !h.cache.IsProcess(*before) {
		if h.process.Store(new(h.cache.Process())); before != nil {
			h.doubt()
		}
	}
	return !tracking.Live || tracking.Watermark < q.NotBefore() || int64(q.Began()) < h.doubtUntil.Load()
}

func (h *hook) roleCommand(ctx context.Context) *redis.Cmd {
	if h.lacksRole.Load() {
		return redis.NewCmd(ctx, "hello") // no ACL denies it
	}
	return redis.NewCmd(ctx, "role")
}

// checkRoleCommand finds out whether the server offers ROLE. If Redis is unavailable, the first question for the role does.
// It waits only briefly for the answer, because during a write pause the connection is still blocked by the test write of Open.
func (h *hook) checkRoleCommand() {
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		h.noteRoleError(h.cache.SendRole(ctx))
	}()
	select {
	case <-answered:
	case <-time.After(250 * time.Millisecond):
	}
}

func (h *hook) noteRoleError(err error) {
	if adapter.IsRefusal(err) {
		h.lacksRole.Store(true)
	}
}

// A roleQuestion fails if a replica answers it, as a write does. Then go-redis drops the connection, and retries the pipeline on another one.
type roleQuestion struct {
	*redis.Cmd
	replicas *int // how many have answered
}

// SetErr is called by go-redis after the reply, or after a failure.
func (q roleQuestion) SetErr(err error) {
	if err == nil && isReplica(q.Val()) {
		err = errorLike(redis.ErrCrossSlot, "READONLY The connection leads to a replica.")
		*q.replicas++
	}
	q.Cmd.SetErr(err)
}

// isReplica reports whether a reply of ROLE or HELLO names a role other than primary.
func isReplica(reply any) bool {
	if fields, ok := reply.(map[any]any); ok {
		reply = map[string]any{"role": fields["role"], "mode": fields["mode"]}
	}
	return adapter.IsReplica(reply)
}

// errorLike returns an error of the type that go-redis has for the errors of Redis. The type has no public name.
func errorLike[E ~string](_ E, text string) E { return E(text) }

var errReplica = errors.New("goredis: the connections of go-redis lead to a replica")

// fromPrimary sends the batch after the question for the role, and returns the error of the user's commands in it. They fail if only replicas answer.
func (x *exchange) fromPrimary(ctx context.Context, cmds []redis.Cmder, alone bool) error {
	batch, replicas := x.batch, 0
	for round, rounds := 0, 1; round < rounds; round++ {
		role := roleQuestion{x.roleCommand(ctx), &replicas}
		all := append([]redis.Cmder{role}, batch...)
		err := x.nextPipeline(ctx, retryable(all))
		if x.noteRoleError(role.Err()); replicas > 0 {
			x.doubt()
		}
		switch {
		case adapter.IsReadOnly(role.Err()):
			if round == 0 {
				rounds += x.roundsToDrainPool()
			}
			continue
		case adapter.IsLoading(err): // go-redis retries only if the first command fails so
			all = batch
			clearJSONErrors(all)
			err = x.sendBatch(ctx, alone)
		}
		err = errorOf(err, all, cmds)
		for _, cmd := range cmds {
			if replicas > 0 && cmd.Err() != nil {
				empty(cmd) // of what a replica has answered before
			}
		}
		return err
	}
	for _, cmd := range batch {
		if err := cmd.Err(); err == nil || errors.Is(err, redis.Nil) {
			empty(cmd)
			cmd.SetErr(errReplica)
		}
	}
	return firstError(cmds)
}

// roundsToDrainPool returns how many more pipelines drop every pooled connection. go-redis drops one for each attempt.
func (h *hook) roundsToDrainPool() int {
	if h.single == nil {
		return 8 // the pool is unknown
	}
	stats := h.single.PoolStats()
	connections := stats.TotalConns
	if stats.PipelineStats != nil {
		connections += stats.PipelineStats.TotalConns
	}
	return 1 + int(connections)/(1+max(h.single.Options().MaxRetries, 0))
}

// empty takes the value of a command away, and leaves its error.
func empty(cmd redis.Cmder) {
	set := reflect.ValueOf(cmd).MethodByName("SetVal")
	if !set.IsValid() {
		return
	}
	none := make([]reflect.Value, set.Type().NumIn())
	for i := range none {
		none[i] = reflect.Zero(set.Type().In(i))
	}
	set.Call(none)
}
