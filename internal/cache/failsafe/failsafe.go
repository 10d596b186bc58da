package failsafe

import (
	"context"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Config holds the options of one cache.
type Config struct {
	Cache                         string
	MaxAge, RetryAfter, SourceLag time.Duration
	VariableBytes                 int64 // see heapsize.Sizer.Variable

	// DeletedSince reports for each key whether it was deleted after the given instant without this node being told.
	DeletedSince func(ctx context.Context, keys []string, since []localcache.Instant) []bool

	KeyTracking *KeyTracking // nil if notes are pushed
}

// A Store implements readthrough.FailSafe. Forget, Flush and Close may be called on nil.
type Store struct {
	config  Config
	view    *localcache.View[entry] // keyed by the twins of the cache's hashes
	shard   *localcache.Shard
	deleted *readthrough.LagMarks
	logged  sync.Map // the obstacles that the log has named

	mu        sync.Mutex // makes the check of a token and the fill one step
	drops     dropLog
	scheduled map[localcache.Key]struct{} // see schedule
	checking  bool                        // checkScheduled runs
}

type entry struct {
	key     string
	value   erased.Value // a copy, because the original may be part of a larger allocation
	fetched localcache.Instant
	proof   *proof                   // nil without Config.KeyTracking
	failure *atomic.Pointer[failure] // of the last load
}

type failure struct {
	err      error
	until    localcache.Instant // the end of the pause
	doubtful bool               // see readthrough.Observation
}

// failureBytes is what entry.failure points to.
const failureBytes = 16

// New returns an empty store in local.
func New(local *localcache.Cache, config Config) *Store {
	s := &Store{
		config: config, view: localcache.NewTwinView[entry](local, config.Cache+" last good"), shard: local.NewShard(),
		deleted: readthrough.NewLagMarks(local, config.SourceLag),
	}
	s.shard.Renew(localcache.Now())
	return s
}

// Token implements readthrough.FailSafe.
func (s *Store) Token(hash localcache.Key) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.drops.begin(hash)
}

// Release implements readthrough.FailSafe.
func (s *Store) Release(hash localcache.Key, token uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drops.end(hash, token)
}

// Observe implements readthrough.FailSafe.
func (s *Store) Observe(o readthrough.Observation) {
	switch {
	case o.Absent:
		s.drop(o.Hash)
	case o.Err != nil:
		s.rememberFailure(o)
	case o.Loaded && s.deleted.Within(o.Hash, o.Fetched): // a lagging source may still have a deleted item
	default:
		s.remember(o)
	}
}

// rememberFailure starts the pause of RetryAfter. A doubtful timeout does so only if it follows another failure.
// A success replaces the entry, and with it that failure.
func (s *Store) rememberFailure(o readthrough.Observation) {
	e := s.get(o.Hash)
	if e == nil || s.config.RetryAfter == 0 {
		return
	}
	failed := &failure{err: o.Err, until: localcache.Now(), doubtful: o.Doubtful}
	if !o.Doubtful || e.failure.Load() != nil {
		failed.until = failed.until.Add(s.config.RetryAfter)
	}
	e.failure.Store(failed)
}

func (s *Store) remember(o readthrough.Observation) {
	e := entry{
		key: strings.Clone(o.Key), value: o.Value.Copy(), fetched: o.Fetched,
		failure: new(atomic.Pointer[failure]),
	}
	twin, cost := o.Hash.Twin(), o.Bytes+s.config.VariableBytes+int64(len(o.Key))+failureBytes
	known := s.config.KeyTracking.knownLosses(o.Key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.config.KeyTracking != nil {
		e.proof = s.newProof(&o, known)
		cost += proofBytes
	}
	// A token of L1 also ends when an unrelated key of its stripe is invalidated, so it cannot span the load.
	for again := s.drops.isValid(o.Hash, o.Token); again; {
		again = s.view.Fill(twin, s.view.Token(twin, s.shard), e, o.Expires.Add(s.config.MaxAge), cost) == localcache.FillInvalidated
	}
}

// Peek implements readthrough.FailSafe.
func (s *Store) Peek(hash localcache.Key) (last readthrough.LastGood) {
	if e := s.get(hash); e != nil {
		now := localcache.Now()
		last.Value, last.Age = e.value, now.Sub(e.fetched)
		if failed := e.failure.Load(); failed != nil && now < failed.until {
			last.Backoff, last.Doubtful = failed.err, failed.doubtful
		}
		last.ProvenUntil = math.MinInt64
		if e.proof != nil {
			p, lapsed := s.currentProof(e)
			last.ProvenUntil, last.NeedsProof = p.until, lapsed
		}
	}
	return last
}

// DropDeleted implements readthrough.FailSafe.
func (s *Store) DropDeleted(ctx context.Context, hashes []localcache.Key) {
	items := s.held(hashes)
	if s.config.KeyTracking != nil {
		s.checkTombstones(ctx, lists.Filter(items, s.needsTombstone))
		return
	}
	since := lists.Map(items, func(item item) localcache.Instant { return item.fetched })
	for i, deleted := range s.config.DeletedSince(ctx, keysOf(items), since) {
		if deleted {
			s.drop(items[i].hash)
		}
	}
}

// An item is an entry with its hash.
type item struct {
	*entry
	hash localcache.Key
}

func (s *Store) held(hashes []localcache.Key) (items []item) {
	for _, hash := range hashes {
		if e := s.get(hash); e != nil {
			items = append(items, item{e, hash})
		}
	}
	return items
}

func keysOf(items []item) []string {
	return lists.Map(items, func(item item) string { return item.key })
}

// Forget drops an item that was written or deleted.
func (s *Store) Forget(hash localcache.Key) {
	if s != nil {
		s.deleted.Mark(hash)
		s.drop(hash)
	}
}

// Flush is Forget for all items.
func (s *Store) Flush() {
	if s != nil {
		s.deleted.MarkAll()
		s.mu.Lock()
		defer s.mu.Unlock()
		s.drops.addAll()
		s.shard.Flush()
	}
}

// Close releases the store's part of L1.
func (s *Store) Close() {
	if s != nil {
		s.deleted.Close()
		s.view.Close()
		s.shard.Close()
	}
}

func (s *Store) get(hash localcache.Key) *entry {
	if e, result := s.view.Get(hash.Twin(), localcache.Now(), 0); result == localcache.Hit {
		return e
	}
	return nil
}

func (s *Store) drop(hash localcache.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drops.add(hash)
	if _, held := s.view.FilledAt(hash.Twin()); held { // an invalidation also costs the running fills of other keys
		s.view.Invalidate(hash.Twin(), localcache.Local)
	}
}
