package stagetest

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// Redis stands in for all that the stages use of package l2. It records its commands, and pushes nothing.
type Redis struct {
	shard *localcache.Shard

	mu       sync.Mutex
	keys     map[string]l2.Reply
	commands []string
	outage   error
}

// Set writes a key as another client would, which ends its lease.
func (r *Redis) Set(key, data string, ttl time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.put(key, data, ttl)
}

// Get returns what a key holds, or "".
func (r *Redis) Get(key string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return string(r.keys[key].Data)
}

// Fail makes all further commands fail.
func (r *Redis) Fail(outage error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.outage = outage
}

// Commands returns the commands so far, such as "fetch k, lease k".
func (r *Redis) Commands() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Join(r.commands, ", ")
}

func (r *Redis) put(key, data string, ttl time.Duration) {
	reply := l2.Reply{State: l2.Held, Data: []byte(data), TTL: ttl}
	switch {
	case ttl == 0:
		delete(r.keys, key)
		return
	case data == l2.AbsentMarker:
		reply.State = l2.Negative
	case l2.IsReserved(reply.Data):
		reply.State = l2.Leased
	}
	r.keys[key] = reply
}

// swap records a command, and replaces the key's data if it is the expected one. An empty key holds "".
func (r *Redis) swap(command, key, expected, data string, ttl time.Duration) (swapped bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.commands = append(r.commands, command+" "+strings.ReplaceAll(key, l2.ReservedPrefix+"refresh\x00", "lock of "))
	if r.outage != nil || string(r.keys[key].Data) != expected {
		return false, r.outage
	}
	r.put(key, data, ttl)
	return true, nil
}

// FetchFor implements fetch.Redis.
func (r *Redis) FetchFor(_ context.Context, _ *servers.Server, key string) l2.Reply {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.commands = append(r.commands, "fetch "+key)
	if r.outage != nil {
		return l2.Reply{State: l2.Unavailable, Err: r.outage}
	}
	reply, exists := r.keys[key]
	if !exists {
		reply.State = l2.Missing
	}
	reply.Fetched, reply.Shard = localcache.Now(), r.shard
	return reply
}

// FetchManyFrom implements fetch.Redis.
func (r *Redis) FetchManyFrom(ctx context.Context, keys []string, _ []*servers.Server, _ l2.BatchRead) []l2.Reply {
	return lists.Map(keys, func(key string) l2.Reply { return r.FetchFor(ctx, nil, key) })
}

// FetchTTLs implements fetch.Redis. Each reply has its TTL already.
func (*Redis) FetchTTLs(context.Context, []string, []*servers.Server, []l2.Reply) {}

// RefuseOtherTypes implements fetch.Redis. Each key is a string.
func (*Redis) RefuseOtherTypes(context.Context, []string, []l2.Reply) error { return nil }

// Healthy implements fetch.Redis.
func (*Redis) Healthy(*servers.Server) bool { return true }

// TakeLeases implements store.Leases.
func (r *Redis) TakeLeases(_ context.Context, leases []l2.Lease, ttl time.Duration) {
	for i := range leases {
		l, old := &leases[i], ""
		if l.Over != nil {
			old = string(l.Over.Data)
		}
		l.Acquired, l.Err = r.swap("lease", l.Key, old, l.Marker, ttl)
	}
}

// Release implements store.Leases.
func (r *Redis) Release(_ context.Context, key, lease string, over *l2.Reply) {
	data, ttl := over.Remaining()
	_, _ = r.swap("release", key, lease, string(data), ttl)
}

// Replace implements store.Leases.
func (r *Redis) Replace(_ context.Context, key, expected string, data []byte, ttl time.Duration) (bool, error) {
	return r.swap("replace", key, expected, string(data), ttl)
}

// ReplaceDue implements store.Leases.
func (r *Redis) ReplaceDue(ctx context.Context, key, old string, data []byte, ttl, _ time.Duration) (bool, error) {
	return r.Replace(ctx, key, old, data, ttl)
}

// ReplaceMany implements store.Leases.
func (r *Redis) ReplaceMany(ctx context.Context, replacements []l2.Replacement) {
	for i := range replacements {
		p := &replacements[i]
		p.Replaced, p.Err = r.Replace(ctx, p.Key, p.Expected, p.Data, p.TTL)
	}
}

// CreateEach implements store.Leases.
func (r *Redis) CreateEach(_ context.Context, values []l2.Replacement) {
	for i := range values {
		p := &values[i]
		p.Replaced, p.Err = r.swap("create", p.Key, "", string(p.Data), p.TTL)
	}
}

// AllowWrites implements store.Redis.
func (*Redis) AllowWrites(_, _ string) error { return nil }

// Announce implements store.Redis. There is no bus.
func (*Redis) Announce(context.Context, []string) error { return nil }

// AwaitDeletes implements store.Redis. No deletion is ever pending.
func (*Redis) AwaitDeletes(context.Context, ...string) []error { return nil }

// QueueDelete implements store.Redis.
func (r *Redis) QueueDelete(key string) bool {
	r.Set(key, "", 0)
	return true
}

// NewLease implements store.Holders.
func (*Redis) NewLease(string, int, time.Duration, string) string { return l2.NewLease("") }

// KeepAlive implements flight.Holders.
func (*Redis) KeepAlive(context.Context, string) {}

// Silent implements flight.Holders. Every node is alive.
func (*Redis) Silent(context.Context, l2.Holder, *l2.Reply) (bool, localcache.Instant) {
	return false, localcache.Never
}

// PollInterval implements flight.Pushes.
func (*Redis) PollInterval(_ string, _ localcache.Instant, limit time.Duration) time.Duration {
	return limit
}

// ArriveAtOnce tells a Storer not to wait for its own push.
func (*Redis) ArriveAtOnce(string) bool { return false }
