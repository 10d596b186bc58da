package inflight

import (
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Name identifies what a flight fetches. Typed caches leave Command empty.
type Name struct {
	Key     localcache.Key
	Command string
}

// A Flight is one fetch of a key, shared by the readers that arrive while it runs. Embed it in a struct with your own
// state for the fetch. The Table must learn of each event that matters to other readers:
//
//	event                                  call          effect
//	it begins                              Join          readers may join while its Token is current
//	Redis replies                          Found         other content ends the tokens of overlapping flights
//	it asks again after an invalidation    Renew         readers may join again
//	it loads under a lease                 MarkFollower  a later flight of the key takes fewer readers
//	it loads without a lease               ShareLoad     readers may join while that load is recent enough
//	it loads during an outage              OrderLoad     no reader joins a fetch from before that load
//	a hedged load answers a reader         Hedged        no reader joins a running fetch of the key
//	a reader takes its unstored result     AnswerEarly   overlapping flights cannot fill L1 with an older value
//	it ends                                Publish       its readers wake
//
// A fetch that finds its item needs only Join, Found and Publish. If flights overlap, these calls may invalidate the
// key in L1, to keep the answers in order. Renew always does.
type Flight struct {
	Name

	// Token is the permission to fill L1, and is taken before any command is sent. Only the goroutine that drives the
	// flight changes it, in Renew. So that goroutine reads it without the lock.
	Token localcache.Token

	// Confirmed means that the tracking connection had recently confirmed its server when the flight began: the
	// watermark met the leader's staleness bound. Otherwise the fetch must check that the server is still a primary,
	// because a demoted server answers reads with old values.
	Confirmed bool

	outer     any                // the struct that embeds the flight, which Join returns
	began     localcache.Instant // the result includes every write acknowledged before this instant
	hasLoader bool               // its leader has one
	ended     atomic.Bool

	// The lock of the table's stripe guards the fields below.
	wanted localcache.Instant // the instant up to which its readers need all writes
	done   chan struct{}      // nil until a reader waits
	admission
	comparison
}

// An admission narrows or widens which readers may join a flight.
type admission struct {
	closed      bool               // no reader may join by the flight's Token: see Hedged and OrderLoad
	mayLackPush bool               // a write of the key may not end that Token: see MarkFollower
	loadToken   localcache.Token   // lets a load without a lease fill L1, until an invalidation: see ShareLoad
	loadBegan   localcache.Instant // when that load began; 0 if no reader may join it
}

func (f *Flight) embedded() *Flight { return f }

// An embedder is a pointer to a struct that embeds a Flight.
type embedder[T any] interface {
	*T
	embedded() *Flight
}

// View is the part of a localcache.View that a Table uses.
type View interface {
	Token(localcache.Key, *localcache.Shard) localcache.Token
	Invalidate(localcache.Key, localcache.Cause) bool
}

// A Table holds the running flights of one cache, so that concurrent readers of a key share one fetch.
type Table struct {
	View View

	// Ordered means that the caller keeps overlapping flights in order, so the table need not compare them. Without
	// Redis, all values come from loads that run one at a time. A drop-in client orders its replies itself.
	Ordered bool

	RegistersKeys bool // the client uses per-key tracking: see servers.Capabilities

	stripes [stripes]stripe
	// crowded has a bit for each stripe whose map has exceeded keptFlights. A flag in each stripe would add padding.
	crowded atomic.Uint64

	keptBytes atomic.Int64 // of large hedged results: see keep
}

// stripes is the number of locks of a table. It is small, because a client may have thousands of caches.
const stripes = 32

type stripe struct {
	sync.Mutex
	flights map[Name]*Flight
}

// keptFlights is the largest map that an idle stripe retains. A larger map is freed, because Go's maps do not shrink. A
// batch that reads many fields of one Redis hash puts all its flights into one stripe.
const keptFlights = 128

func (t *Table) lock(k localcache.Key) *stripe {
	s := &t.stripes[k.Part(stripes)]
	s.Lock()
	return s
}

// A Reader says what a read needs from a flight.
type Reader struct {
	From      *servers.Server    // the server that a new flight asks
	NotBefore localcache.Instant // the result must include every write acknowledged before this instant

	// HasLoader keeps the reader out of a flight whose leader has none. A batch would otherwise learn only after its
	// other loads that it must load this key too.
	HasLoader bool
}

// Join returns a flight that satisfies a reader. If the running flight cannot guarantee that, Join starts a new flight
// for the caller to lead. Join calls prepare after it has taken the token, and before other readers can see the new
// flight.
func Join[T any, P embedder[T]](t *Table, name Name, r Reader, prepare func(P)) (_ P, leads bool) {
	s := t.lock(name.Key)
	defer s.Unlock()
	// Read the watermark before checking the token, which an invalidation of the key ends. In the other order:
	//  1. Join finds the token of the running flight current.
	//  2. A push ends that token, and a heartbeat moves the watermark past the write.
	//  3. Join reads the new watermark, and the reader joins a flight that has fetched the old value.
	from, watermark := r.From, r.From.Shard.AsOf()
	notBefore := r.NotBefore
	if !from.Shard.Live() { // no push ends a token, so the flight must also have begun after the last fence
		notBefore = max(notBefore, from.LastFence())
	}
	old := s.flights[name]
	isOpen := old != nil && !old.Ended() && (old.hasLoader || !r.HasLoader)
	if isOpen && (t.fetchSatisfies(old, from, notBefore, watermark) || old.loadSatisfies(notBefore)) {
		old.wanted = max(old.wanted, r.NotBefore)
		old.lateJoin = old.expected.known()
		return old.outer.(P), false
	}

	outer := P(new(T))
	f := outer.embedded()
	*f = Flight{Name: name, Confirmed: watermark >= notBefore, outer: outer, hasLoader: r.HasLoader, wanted: r.NotBefore}
	f.began = localcache.Now()
	if from.Primary != nil { // a replica has come only that far
		f.began = watermark
	}
	if old != nil {
		t.overtake(old, f)
	}
	if old != nil && old.Token.Current() && old.Token.Of(from.Shard) {
		f.Token = old.Token // during the refill after a reconnect, taking a new token would end this one
	} else {
		f.Token = t.View.Token(name.Key, from.Shard)
	}
	prepare(outer)
	lists.Put(&s.flights, name, f)
	if len(s.flights) > keptFlights {
		t.crowded.Or(1 << name.Key.Part(stripes))
	}
	return outer, true
}

// fetchSatisfies reports whether a flight's fetch includes every write from before notBefore. Its token must be
// current, so a reader never joins a flight from before its own write. Then either of these is enough:
//
//   - The flight began after notBefore. It asks a server that proves its role, or a replica that had come that far.
//   - The watermark has reached notBefore. This node has then applied all earlier writes, and none ended the token.
func (t *Table) fetchSatisfies(f *Flight, from *servers.Server, notBefore, watermark localcache.Instant) bool {
	if f.closed || !f.Token.Current() || !f.Token.Of(from.Shard) {
		return false
	}
	// With per-key tracking, Redis may not track the key yet. Without a certain push, the flight must have begun after
	// both notBefore and the last fence. A running fence has guaranteed nothing yet, so it counts only up to the
	// watermark. The limit is one clock tick later, because a flight from that same tick may predate the fence.
	mayLackPush := t.RegistersKeys || f.mayLackPush
	lastFence := min(from.LastFence(), watermark.Add(1))
	if mayLackPush && f.began < max(notBefore, lastFence) {
		return false
	}
	checksRole := !f.Confirmed
	return f.began >= notBefore && checksRole || watermark >= notBefore
}

func (f *Flight) loadSatisfies(notBefore localcache.Instant) bool {
	return f.loadBegan != 0 && f.loadBegan >= notBefore && f.loadToken.Current()
}

// ShareLoad lets readers join a flight that loads without a lease, for example while Redis is down. A reader may join
// if L1 would serve it the result: the load began within the reader's staleness bound, and no invalidation of the key
// has ended token since.
func (t *Table) ShareLoad(f *Flight, token localcache.Token, began localcache.Instant) {
	s := t.lock(f.Key)
	defer s.Unlock()
	f.loadToken, f.loadBegan = token, began
}

// Renew gives a flight a new permission to fill L1 (Token) before the flight asks the same primary again. Readers can
// then join the flight again, and its result can fill L1. Renew reports false, and does nothing, if a later flight of
// the key has begun.
func (t *Table) Renew(f *Flight, primary *servers.Server) bool {
	s := t.lock(f.Key)
	defer s.Unlock()
	if s.flights[f.Name] != f {
		return false
	}
	t.invalidateAndReset(f)
	f.Token = t.View.Token(f.Key, primary.Shard)
	return true
}

// Publish ends a flight: it calls set to record the result, wakes the readers, and takes the flight out of the table.
// The leader must fill L1 before that. Publish reports false, and does nothing, if the flight has already ended. A
// flight that Join did not create can be published too.
func (t *Table) Publish(f *Flight, set func()) bool {
	return t.PublishAsOf(f, localcache.Never, set)
}

// PublishAsOf is Publish for a result that includes only the writes acknowledged before asOf. It also reports false if
// one of the flight's readers needs a newer result.
func (t *Table) PublishAsOf(f *Flight, asOf localcache.Instant, set func()) bool {
	s := t.lock(f.Key)
	defer s.Unlock()
	if f.Ended() || f.wanted > asOf {
		return false
	}
	if f.found == Outage() {
		t.orderLoad(f)
	} else if !f.found.known() {
		t.endUnknown(f)
	}
	set()
	f.ended.Store(true)
	if f.done != nil {
		close(f.done)
	}
	t.remove(s, f)
	return true
}

// remove takes an ended flight out of its stripe. The caller holds the lock.
func (t *Table) remove(s *stripe, f *Flight) {
	isLast := s.flights[f.Name] == f
	if f.overlap != nil {
		f.overlap.running--
		isLast = f.overlap.running == 0
	}
	if isLast {
		delete(s.flights, f.Name)
	}
	if isLast && f.overlap != nil {
		t.keptBytes.Add(-f.overlap.kept)
	}
	if bit := uint64(1) << f.Key.Part(stripes); len(s.flights) == 0 && t.crowded.Load()&bit != 0 {
		s.flights = nil
		t.crowded.And(^bit)
	}
}

// Ended reports whether the flight has been published.
func (f *Flight) Ended() bool { return f.ended.Load() }

// Done returns a channel that Publish closes, or nil if the flight has ended.
func (t *Table) Done(f *Flight) <-chan struct{} {
	s := t.lock(f.Key)
	defer s.Unlock()
	if f.Ended() {
		return nil
	}
	if f.done == nil {
		f.done = make(chan struct{})
	}
	return f.done
}
