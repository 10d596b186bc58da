// Package service describes a service that reads through a cache, and generates such services from seeds.
//
// The package does not import the library, so a seed means the same service in every release.
package service

import (
	"math"
	"time"
)

// A Service is a fleet of nodes with one source and at most one event. It has one cache, and a second cache for a
// LockedTable or for a Nested or Derived workload.
type Service struct {
	Nodes     int
	RoundTrip time.Duration // to Redis
	NewNodeAt time.Duration // the last node is idle until then, and takes over the requests of node 0; 0 is never

	Keys          int
	SickKeys      int // the last keys, which a LockedTable or a HungTenant has
	ListPages     int // if set, the cache is tagged, and this many consecutive keys share a tag
	StoredPercent int // of the keys are in Redis at the start

	TTL                  time.Duration
	NegativeTTL          time.Duration
	StaleWhileRevalidate time.Duration
	LoadTimeout          time.Duration
	RefreshAhead         float64
	RefreshInvalidated   int
	MaxConcurrentLoads   int // on every side, including cache-aside

	// Advised applies only to the library, and overrides MaxConcurrentLoads.
	Advised LoadLimits

	// Transactions puts each read into a transaction, which the loader uses.
	Transactions bool

	// AlwaysInvalidates makes an Update invalidate even if it got no connection.
	AlwaysInvalidates bool

	Workload Workload // only a Cell sets it
	Source   Source
	Traffic  Traffic
	Event    Event
	Requests []Request // in order of time
}

// A Source is the database or the API behind the cache.
type Source struct {
	Load        time.Duration // of one slow key
	FastLoad    time.Duration // of one fast key
	FastPercent int           // of the keys are fast
	Spread      float64       // the share by which a key's duration may differ from the above
	PerRow      time.Duration // is added for each further key of a batch
	Update      time.Duration // of one write

	HeavyKeys     int           // if set, only the first keys are slow
	AbsentPercent int           // of the keys do not exist, and are fast
	Tail          time.Duration // if set, the slow keys take from Load to Tail, in a Pareto distribution

	Limit    Limit
	Capacity int           // connections of a pool, cores, or queries in a Window
	Window   time.Duration // of a rate limit
}

// A Limit says what a source does under pressure. All nodes share the limit, except a NodePool and a SQLPool.
type Limit int

// These are the limits.
const (
	Unlimited   Limit = iota
	Pool              // a query waits for a connection
	RateWaits         // a query above the rate waits
	RateRefuses       // a query above the rate fails
	OncePerKey        // a query fails while another one has one of its keys, as a token refresh does
	NodePool          // a query waits for one of its node's connections
	Cores             // the running queries share the cores, and slow each other down
	SQLPool           // a NodePool of database/sql, which serves the waiting queries in random order
)

// Traffic holds the parameters from which the requests were drawn.
type Traffic struct {
	Length   time.Duration
	Reads    int
	Deadline time.Duration // 0 is none
	Skewed   bool          // a few keys get most requests
	FanOut   bool          // every node makes each of the reads
	Bursts   int           // the reads arrive in this many bursts; 0 is a steady stream

	PatientPercent  int           // of the reads have PatientDeadline in place of Deadline
	PatientDeadline time.Duration // 0 is none

	PagePercent int // of the reads are batches of PageSize, with the usual deadline
	PageSize    int

	Jobs        int // further reads, each a batch of JobSize
	JobSize     int
	JobDeadline time.Duration // 0 is none

	Writes    int
	WriteKind Kind // Set, Delete or Update
}

// A Request is one call of a node's cache. It starts on time, whether or not earlier requests have returned.
type Request struct {
	At       time.Duration
	Node     int
	Kind     Kind
	Keys     []int
	Deadline time.Duration // 0 is none
}

// A Kind says what a request does.
type Kind string

// These are the kinds of requests.
const (
	Get     Kind = "Get"
	GetMany Kind = "GetMany"
	Set     Kind = "Set"
	Delete  Kind = "Delete"
	Update  Kind = "Update" // a write to the source with the deadline of a read, and then Delete
)

// IsRead reports whether the request may load.
func (r Request) IsRead() bool { return r.Kind == Get || r.Kind == GetMany }

// An Event disturbs the service once.
type Event struct {
	Kind      EventKind
	At, Lasts time.Duration
	Factor    int           // of SlowSource
	Delay     time.Duration // of LateTracking and SlowRedis
	Rows      int           // of DeletedRows and BrokenRows: the first keys
}

// An EventKind says what an event does.
type EventKind int

// These are the kinds of events. No seed has LateTracking, SlowRedis or FlushedRedis.
const (
	NoEvent      EventKind = iota
	SlowSource             // queries that begin during the event take Factor times as long
	RedisPause             // Redis executes no command, and catches up afterwards
	KilledNode             // node 0 dies for good, and later requests go to the other nodes
	RedisOutage            // Redis resets and refuses connections, and keeps its data
	LateTracking           // each round trip on a tracking connection takes Delay longer
	LockedTable            // the queries for the SickKeys hang, and those keys have their own cache
	HungTenant             // the queries for the SickKeys hang
	SickNode               // node 0 gets no connection to the source
	LockedSource           // all queries and writes hang, and keep their connections
	DeletedRows            // some rows are deleted for good, and invalidated once
	BrokenRows             // some rows are invalidated once, and their queries fail from then on
	SlowRedis              // each round trip to Redis takes Delay
	FlushedRedis           // Redis loses all keys once
)

// Covers reports whether the event is of this kind and in force at that time.
func (e Event) Covers(kind EventKind, at time.Duration) bool {
	return e.Kind == kind && e.At <= at && at < e.At+e.Lasts
}

// Affects reports whether the event is of this kind, and has changed the key's row by that time.
func (e Event) Affects(kind EventKind, key int, at time.Duration) bool {
	return e.Kind == kind && e.At <= at && key < e.Rows
}

// IsStored reports whether Redis has the key at the start.
func (s Service) IsStored(key int) bool {
	return 100*trait(key, storedTrait) < float64(s.StoredPercent)
}

// Duration returns how long a query for the keys takes on the healthy source.
func (s Source) Duration(keys []int) time.Duration {
	var slowest time.Duration
	for _, key := range keys {
		deviation := s.Spread * (2*trait(key, spreadTrait) - 1)
		slowest = max(slowest, scale(s.usualDuration(key), 1+deviation))
	}
	return slowest + time.Duration(len(keys)-1)*s.PerRow
}

func (s Source) usualDuration(key int) time.Duration {
	rank := trait(key, speedTrait)
	isLight := s.HeavyKeys > 0 && key >= s.HeavyKeys
	switch {
	case isLight, s.IsAbsent(key), 100*rank < float64(s.FastPercent):
		return s.FastLoad
	case s.Tail > 0:
		factor := math.Pow(1-rank, -1.5) // above 11 for a fifth of the keys
		return time.Duration(min(factor*float64(s.Load), float64(s.Tail)))
	default:
		return s.Load
	}
}

// IsAbsent reports whether the source has no item for the key.
func (s Source) IsAbsent(key int) bool {
	return 100*trait(key, absentTrait) < float64(s.AbsentPercent)
}
