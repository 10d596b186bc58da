package inflight

import (
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Name identifies what a flight fetches. Typed caches leave Command empty.
type Name struct {
	Key     localcache.Key
	Command string
}

// A Flight is one fetch, shared by the readers that arrive while it runs. Its leader must end it.
type Flight[T any] struct {
	Name
	Token localcache.Token // taken before anything was sent

	// Confirmed means that the watermark already covered the leader's bound. Otherwise the server must prove that it is a
	// primary, because a demoted server still answers reads.
	Confirmed bool

	Data T // belongs to the user of the Table

	began   localcache.Instant // the result includes every write acknowledged before
	blocker *Claim             // the load that the flight waits for; guarded by waitGraph

	// The lock of the table's stripe guards these. Only the flight's driver changes Token and exclusive, so it reads them without the lock.
	wanted    localcache.Instant // the strictest bound of its readers
	done      chan struct{}      // nil until a reader waits
	successor *Flight[T]         // the flight that has overtaken it
	content   string             // see Publish
	expected  string             // see Fetch
	exclusive bool               // it asks a primary, and its token followed an invalidation: while that is current, L1 has no entry and no other token
	fetching  bool               // it is exclusive and inside Fetch
	ended     bool

	loadToken localcache.Token   // see ShareLoad
	loadBegan localcache.Instant // 0 unless loadToken is set
}

// View is the part of a localcache.View that a Table uses.
type View interface {
	Token(localcache.Key, *localcache.Shard) localcache.Token
	Invalidate(localcache.Key, localcache.Cause) bool
}

// A Table holds the flights of one view of L1.
type Table[T any] struct {
	View View

	// Ordered means that a later flight never finds an older value, because all values come from loads that run one at a time.
	Ordered bool

	RegistersKeys bool // see servers.Capabilities

	stripes [stripes]stripe[T]
	crowded atomic.Uint64 // a bit for each stripe that has exceeded keptFlights; kept outside it to avoid padding
}

const stripes = 64

type stripe[T any] struct {
	sync.Mutex
	flights map[Name]*Flight[T]
}

// keptFlights limits the map that an idle stripe keeps. Go's maps do not shrink, and a batch for the fields of one hash has all its flights in one stripe.
const keptFlights = 128

func (t *Table[T]) lock(k localcache.Key) *stripe[T] {
	s := &t.stripes[k.Part(stripes)]
	s.Lock()
	return s
}

// Join returns a flight whose result includes every write acknowledged before notBefore. If the running flight cannot
// guarantee that, Join starts a new one for the caller to lead. It calls prepare before other readers can see that flight.
//
// A reader may join a flight whose token is still current, in two cases:
//
//   - The flight began after notBefore, and asks a server that proves its role, or a replica that had come that far.
//   - The watermark covers notBefore. This node has then applied all those writes, and none of them ended the token.
//
// A local write also ends the token, so a reader never joins a flight from before its own write.
// Without a tracking connection no push ends the token, so a reader joins no flight from before the last fence either.
// Under per-key tracking the flight may not have registered its key, so it must have begun after both instants.
func (t *Table[T]) Join(name Name, from *servers.Server, notBefore localcache.Instant, prepare func(*T)) (f *Flight[T], leads bool) {
	s := t.lock(name.Key)
	defer s.Unlock()
	watermark := from.Shard.AsOf() // before the token: a write that it covers has already ended the token
	wanted := notBefore
	if !from.Shard.Live() {
		notBefore = max(notBefore, from.LastFence())
	}
	old := s.flights[name]
	if old != nil {
		byFetch := old.Token.Current() && (old.began >= notBefore && !old.Confirmed || watermark >= notBefore) && old.Token.Of(from.Shard)
		if t.RegistersKeys {
			// A fence that still runs has promised nothing, so the watermark limits the bound. The limit is the next tick,
			// because a flight from the watermark's own tick may have begun before the fence.
			fenced := min(from.LastFence(), watermark.Add(1))
			byFetch = byFetch && old.began >= max(notBefore, fenced)
		}
		byLoad := old.loadBegan != 0 && old.loadBegan >= notBefore && old.loadToken.Current()
		if !old.ended && (byFetch || byLoad) {
			old.wanted = max(old.wanted, wanted)
			return old, false
		}
		// The new flight may find a newer value. The old one must not store its result after that.
		t.View.Invalidate(name.Key, localcache.Local)
	}
	f = &Flight[T]{Name: name, Token: t.View.Token(name.Key, from.Shard), Confirmed: watermark >= notBefore, began: localcache.Now(), wanted: wanted}
	if from.Primary != nil {
		f.began = watermark
	}
	if old != nil {
		old.successor, f.exclusive = f, from.Primary == nil
	}
	prepare(&f.Data)
	lists.Put(&s.flights, name, f)
	if len(s.flights) > keptFlights {
		t.crowded.Or(1 << name.Key.Part(stripes))
	}
	return f, true
}

// ShareLoad lets readers join a flight whose result will come from a load without a lease, although the flight's own
// token has ended. They are the readers that L1 would serve with that result: their bound reaches back to the start of
// the load, and the load's token is still current.
func (t *Table[T]) ShareLoad(f *Flight[T], token localcache.Token, began localcache.Instant) {
	s := t.lock(f.Key)
	defer s.Unlock()
	f.loadToken, f.loadBegan = token, began
}

// Renew gives a flight a new token before it asks the same primary again. Readers can then join it again, and its result can fill L1.
// Renew reports false, and does nothing, if a later flight has overtaken it.
func (t *Table[T]) Renew(f *Flight[T], primary *servers.Server) bool {
	s := t.lock(f.Key)
	defer s.Unlock()
	if s.flights[f.Name] != f {
		return false
	}
	t.View.Invalidate(f.Key, localcache.Local)
	f.Token, f.exclusive = t.View.Token(f.Key, primary.Shard), true
	return true
}

// Fetch calls fetch, which returns what the key holds in Redis. If an earlier flight has published other content meanwhile, that may be
// the newer one, so Fetch calls fetch again.
func (t *Table[T]) Fetch(f *Flight[T], fetch func() (content string)) {
	if !f.exclusive {
		fetch()
		return
	}
	s := t.lock(f.Key)
	f.fetching = true
	s.Unlock()
	content := fetch()
	s.Lock()
	expected := f.expected
	f.fetching, f.expected = false, ""
	s.Unlock()
	if expected != "" && expected != content {
		fetch()
	}
}

// Publish ends a flight: it calls set to record the result, and wakes the readers. It reports false, and does nothing, if the
// flight has already ended. A flight that Join did not create can be published too. content is what the key holds in Redis, if the
// result was decoded from that. Empty content counts as unknown.
//
// The flight stays in the table until Remove. A reader that arrives in between ends its token, so the leader cannot store an
// older result over that reader's newer one.
func (t *Table[T]) Publish(f *Flight[T], content string, set func(*T)) bool {
	return t.publish(f, localcache.Never, content, set)
}

// PublishAsOf is Publish for a result that includes only the writes acknowledged before asOf. It also reports false if one of
// the flight's readers needs a newer result.
func (t *Table[T]) PublishAsOf(f *Flight[T], asOf localcache.Instant, set func(*T)) bool {
	return t.publish(f, asOf, "", set)
}

func (t *Table[T]) publish(f *Flight[T], asOf localcache.Instant, content string, set func(*T)) bool {
	s := t.lock(f.Key)
	defer s.Unlock()
	if f.ended || f.wanted > asOf {
		return false
	}
	if f.successor != nil && !t.Ordered && !s.reconcile(f, content) {
		// Requests overtake each other, so the later flight may find or have stored an older value. No new reader may get that.
		t.View.Invalidate(f.Key, localcache.Local)
	}
	set(&f.Data)
	f.ended, f.content, f.successor = true, content, nil
	if f.done != nil {
		close(f.done)
	}
	return true
}

// reconcile reports whether the later flights of a key are sure to give nobody an older value than an overtaken flight has found.
//
// An invalidation ensures that too, but it sends the next reader past the running flight. That flight is then overtaken as well, and
// invalidates in turn. A key that is read all the time would stay out of L1.
func (s *stripe[T]) reconcile(overtaken *Flight[T], content string) bool {
	if content == "" {
		return false
	}
	if overtaken.successor.content == content {
		return true
	}
	latest := s.flights[overtaken.Name]
	if latest == nil || !latest.fetching || !latest.Token.Current() || latest.expected != "" && latest.expected != content {
		return false
	}
	latest.expected = content
	return true
}

// Remove takes a published flight out of the table.
func (t *Table[T]) Remove(f *Flight[T]) {
	s := t.lock(f.Key)
	defer s.Unlock()
	if s.flights[f.Name] == f {
		delete(s.flights, f.Name)
	}
	if bit := uint64(1) << f.Key.Part(stripes); len(s.flights) == 0 && t.crowded.Load()&bit != 0 {
		s.flights = nil
		t.crowded.And(^bit)
	}
}

// Done returns a channel that Publish closes, or nil if the flight has ended.
func (t *Table[T]) Done(f *Flight[T]) <-chan struct{} {
	s := t.lock(f.Key)
	defer s.Unlock()
	if f.ended {
		return nil
	}
	if f.done == nil {
		f.done = make(chan struct{})
	}
	return f.done
}
