package rueidisclient

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/cache/dropin"
	"github.com/go-nearcache/nearcache/internal/redis/rueidismsg"
	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/localcache"
)

// Stores creates a rueidis.CacheStore for each connection of a rueidis client. All those stores share one L1.
type Stores struct {
	Local  *localcache.Cache
	table  *dropin.Table
	lastID atomic.Uint64
}

// NewStores returns a Stores with a new L1 of maxBytes. name labels its entries in the statistics.
func NewStores(name string, maxBytes int64) (*Stores, error) {
	warnOfUnknownVersion(usercode.DefaultLogger(usercode.ClientOption))
	local, err := localcache.New(localcache.Options{MaxBytes: maxBytes})
	if err != nil {
		return nil, err
	}
	return &Stores{Local: local, table: dropin.NewTable(local, name, maxBytes)}, nil
}

// New returns the rueidis.CacheStore for one connection. With an unknown version of rueidis, it caches nothing.
func (s *Stores) New() rueidis.CacheStore {
	if rueidismsg.Check() != nil {
		return noStore{}
	}
	store := &cacheStore{
		table:   s.table,
		id:      s.lastID.Add(1),
		shard:   s.Local.NewShard(),
		flights: make(map[storeName]*storeFlight),
	}
	store.shard.Renew(localcache.Now())
	return store
}

// cacheStore is the store of one connection. rueidis calls Update and Delete on the connection's reader goroutine, in
// the order in which Redis sent replies and invalidations. So a reply that follows an invalidation already shows that
// write.
type cacheStore struct {
	table *dropin.Table
	id    uint64 // separates its keys from those of other connections
	shard *localcache.Shard

	mu      sync.Mutex
	flights map[storeName]*storeFlight // nil after Close
}

// storeName identifies a reply: the Redis key, and the command that reads it.
type storeName struct{ key, command string }

type storeFlight struct {
	latestExpiry int64         // in Unix milliseconds, from the TTL that the first caller gave
	done         chan struct{} // closed when message and err are set
	message      rueidis.RedisMessage
	err          error
}

// Wait is the method of rueidis.CacheEntry.
func (f *storeFlight) Wait(ctx context.Context) (rueidis.RedisMessage, error) {
	select {
	case <-f.done:
		return f.message, f.err
	case <-ctx.Done():
		return rueidis.RedisMessage{}, ctx.Err()
	}
}

func (s *cacheStore) hash(key string) localcache.Key { return s.table.Key(key).Derive(s.id) }

// held returns the reply that L1 holds, unless it has expired.
func (s *cacheStore) held(name storeName, now time.Time) (message rueidis.RedisMessage, ok bool) {
	if held := s.table.Get(s.hash(name.key), name.command); held != nil && held.CachePXAT() > now.UnixMilli() {
		return *held, true
	}
	return message, false
}

func (s *cacheStore) Flight(
	key, command string, ttl time.Duration, now time.Time,
) (none rueidis.RedisMessage, entry rueidis.CacheEntry) {
	name := storeName{key, command}
	if message, ok := s.held(name, now); ok {
		return message, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.flights == nil {
		return none, nil
	}
	if f := s.flights[name]; f != nil {
		return none, f
	}
	if message, ok := s.held(name, now); ok { // the reply may have arrived before the lock was taken
		return message, nil
	}
	s.flights[name] = &storeFlight{latestExpiry: now.Add(ttl).UnixMilli(), done: make(chan struct{})}
	return none, nil
}

func (s *cacheStore) Update(key, command string, message rueidis.RedisMessage) (pxat int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.flights[storeName{key, command}]
	if f == nil {
		return 0
	}
	pxat = message.CachePXAT()
	if pxat < 0 || pxat > f.latestExpiry {
		pxat = f.latestExpiry
	}
	kept := rueidismsg.Cached(&message, pxat)
	f.message = kept
	deadline := localcache.Now().Add(time.Until(time.UnixMilli(pxat)))
	reply := dropin.Reply{Message: &f.message, Size: rueidismsg.Size(&kept), Shard: s.shard}
	s.table.Put(s.hash(key), command, reply, deadline)
	s.end(storeName{key, command}, nil)
	return pxat
}

// end wakes the callers that wait for the named reply, if it has been requested. The caller holds the lock.
func (s *cacheStore) end(name storeName, err error) {
	if f := s.flights[name]; f != nil {
		f.err = err
		delete(s.flights, name)
		close(f.done)
	}
}

func (s *cacheStore) Cancel(key, command string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.end(storeName{key, command}, err)
}

func (s *cacheStore) Delete(keys []rueidis.RedisMessage) {
	if keys == nil {
		s.shard.Flush()
	}
	for _, message := range keys {
		if key, err := message.ToString(); err == nil {
			s.table.Invalidate(s.hash(key))
		}
	}
}

func (s *cacheStore) Close(err error) {
	s.shard.Close() // first, so that L1 stops serving this connection's replies at once
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range s.flights {
		s.end(name, err)
	}
	s.flights = nil
}
