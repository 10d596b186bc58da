package l2

import (
	"cmp"
	"context"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/ratelimit"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Store is L2: Redis, as the caches use it.
type Store struct {
	Config
	Undelivered Undelivered
	marksLog    ratelimit.Limit
}

// A Config is what a Store rests on, and what is above it. Every field is required, unless it says otherwise.
type Config struct {
	Servers *servers.Pool
	Work    *background.Work // holds what goes on after its caller has left
	Above   Caches
	Bus     Nodes // nil with Redis: else a deletion is its announcement

	WrongType func(key, kind string) error // returns the error for a key that holds no string
}

// Caches is all that a Store asks the caches above it, and tells them.
type Caches interface {
	// Forget makes this node forget a key that was deleted.
	Forget(key string)
	// Deleted says that keys were deleted. It is for nodes that Redis does not tell.
	Deleted(ctx context.Context, keys []string)
	// Marks returns how long the marks of a deletion have to live: see markDeleted. 0 stands for no mark.
	Marks(key string) (lag, gone time.Duration)
	// Emptied tells the caches whose prefixes chosen picks that all their items may have been deleted, and returns these caches.
	Emptied(chosen func(prefix string) bool) []Emptied
	// PrefixOf returns the prefix of the cache that a key belongs to, or nothing.
	PrefixOf(key string) string
	// CacheOf returns the prefix of the cache that a key belongs to, and the prefixes of other caches under that one. refilled says that a deleted item of the
	// cache is loaded again.
	CacheOf(key string) (prefix string, others []string, refilled bool)
}

// Nodes are the nodes of a fleet without Redis.
type Nodes interface {
	Announce(ctx context.Context, keys []string) error
	AnnounceEverything(ctx context.Context) error
}

// New makes the Store of a client.
func New(config Config) *Store {
	r := &Store{Config: config}
	u := &r.Undelivered
	u.store = r
	u.keys, u.prefixes = make(map[string]*pendingKey), make(map[string]*pendingPrefix)
	u.markers, u.inFlight = make(map[string]*pendingMarker), make(map[string]*inFlightKey)
	return r
}

// A Reply is what Redis holds under a key.
type Reply struct {
	State   State
	Data    []byte        // held: the value; leased: the marker
	Life    time.Duration // what is left of its life; NoExpiry if it has no end
	Fetched localcache.Instant
	Err     error             // unavailable, refused
	LifeErr error             // why Lives could not read the life
	Shard   *localcache.Shard // of the server that answered, if it owns the key; nil otherwise: what it says must not be kept
}

// Content returns the value or the absence marker that the key holds, or "".
func (r *Reply) Content() string {
	if r.State != Held && r.State != Negative {
		return ""
	}
	return rueidis.BinaryString(r.Data)
}

// A State says what kind of thing a key holds.
type State int

// The states of a key.
const (
	Held        State = iota // a value
	Negative                 // the source has nothing under the key, as a loader found out
	Missing                  // nothing
	Leased                   // another load of the key is running
	Refused                  // not a string: err says what
	Unavailable              // Redis did not answer: err says why
	Nowhere                  // there is no Redis
)

// NoExpiry is the life of a key without an end.
const NoExpiry = time.Duration(-1)

// Fetch reads a value and what is left of its life in one round trip. The life is counted from before the request, so it ends no later here than in Redis.
func (r *Store) Fetch(ctx context.Context, key string) Reply {
	answer := r.fetchAt(ctx, r.Servers.Of("", key), key)
	r.Servers.Floors.Raise(key)
	return answer
}

// FetchFor is Fetch at the server that was chosen for a reader. If that is a replica that cannot answer, its primary is asked.
func (r *Store) FetchFor(ctx context.Context, s *servers.Server, key string) Reply {
	if s.Primary != nil {
		if answer := r.fetchAt(ctx, s, key); r.knows(answer) || ctx.Err() != nil {
			return answer
		}
	}
	return r.Fetch(ctx, key)
}

// knows reports whether the answer of a replica counts. In a cluster a replica does not say that a key is on its way to another server, as a primary does, but
// that there is no such key.
func (r *Store) knows(answer Reply) bool {
	return answer.State != Unavailable && (answer.State != Missing || !r.Servers.Slotted())
}

func (r *Store) fetchAt(ctx context.Context, s *servers.Server, key string) Reply {
	if s.Send.Redis == nil {
		return Reply{State: Nowhere}
	}
	if err := cmp.Or(s.Send.Circuit.Allow(), s.Send.Refusals.Allow(send.Reads)); err != nil {
		return Reply{State: Unavailable, Err: err}
	}
	if err := reply.FirstError(r.settle(ctx, s.Primary != nil, key)...); err != nil {
		return Reply{State: Unavailable, Err: err}
	}
	f := s.Send.Fetch(ctx, key)
	if f.Err != nil {
		return r.failure(ctx, s, key, f.Err)
	}
	s.Send.Refusals.RecordSuccess(send.Reads)
	switch {
	case !f.Value.IsNil():
		answer := classify(f.Value, f.PTTL, f.Began)
		answer.Shard = s.ShardFor(key, !f.Redirected)
		return answer
	case f.PTTL != AbsentKey: // it came in between, or is no string
		replies := []Reply{{State: Missing, Fetched: f.Began}}
		if err := r.RefuseOtherTypes(ctx, []string{key}, replies); reply.IsNetworkError(err) {
			return Reply{State: Unavailable, Err: err}
		}
		return replies[0]
	}
	return Reply{State: Missing, Fetched: f.Began, Shard: s.ShardFor(key, !f.Redirected)}
}

// What PTTL answers for a key that does not exist, and for a key without an end. unknownKey stands for a key of which PTTL was not asked.
const (
	AbsentKey  = -2
	endlessKey = -1
	unknownKey = -3
)

// Life returns the life that an answer of PTTL stands for.
func Life(pttl int64) time.Duration {
	switch pttl {
	case endlessKey:
		return NoExpiry
	case AbsentKey, unknownKey:
		return 0 // expired between the two commands, or not known: good to return, not to keep
	}
	return time.Duration(min(pttl, longestLife)) * time.Millisecond
}

// longestLife is a hundred years. A time.Duration cannot hold what is left until the year 9999.
const longestLife = int64(100 * 365 * 24 * time.Hour / time.Millisecond)

func classify(message rueidis.RedisMessage, pttl int64, began localcache.Instant) Reply {
	data, _ := message.AsBytes()
	answer := Reply{State: Held, Data: data, Life: Life(pttl), Fetched: began}
	switch {
	case isLease(data):
		answer.State = Leased
	case string(data) == AbsentMarker:
		answer.State = Negative
	}
	return answer
}

// failure turns an error of a read into what the reader does about it.
func (r *Store) failure(ctx context.Context, s *servers.Server, key string, err error) Reply {
	s.Send.Refusals.Record(ctx, send.Reads, key, err)
	if !reply.Is(err, reply.WrongType) {
		return Reply{State: Unavailable, Err: err}
	}
	var kind string
	_, err = s.Send.Once(ctx, "TYPE", func(ctx context.Context, redis rueidis.Client) (err error) {
		kind, err = redis.Do(ctx, redis.B().Type().Key(key).Build()).ToString()
		return err
	})
	switch {
	case err != nil:
		kind = "value of another type"
	case kind == "none", kind == "string": // it has become that since
		return r.fetchFrom(ctx, s, []string{key}, new(send.ItemSize), new(send.Timeouts))[0]
	}
	return Reply{State: Refused, Err: r.WrongType(key, kind)}
}
