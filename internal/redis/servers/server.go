package servers

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/telemetry"
	"github.com/go-nearcache/nearcache/tracking"
)

// A Server is one Redis server that the client reads from. It has the connections for data, the link that tells which keys change, and the shard of L1 that
// the link keeps coherent. A client without Redis has one server, too: its link is the bus.
type Server struct {
	pool     *Pool
	Node     tracking.Node // without an ID outside a cluster
	Name     telemetry.Server
	Shard    *localcache.Shard
	Redis    rueidis.Client // nil without Redis; it never changes
	guard    *conn.Pinned   // of a primary: keeps the connections of redis at the server of the link
	invalid  error          // why there is no guard: what is wrong with Options.Redis
	Canary   canary         // idle unless Options.Canary asks for one
	probes   trials         // the write by which the link proves itself
	far      sync.Once      // logs that reads are not fenced: see TooFar
	linked   atomic.Pointer[Link]
	opening  sync.Mutex // held while a link is made for want of one
	tending  background.Group
	fetches  combiner
	gatherer gatherer     // of a primary
	asking   atomic.Int32 // round trips under way
	portions portions     // how much is sent at once when there is much
	apartNow atomic.Int32 // see BeginApart

	slowUntil   atomic.Int64 // ends the caution after an unanswered write: see DeleteNow and Untroubled
	gatherUntil atomic.Int64 // see gathers
	relinkUntil atomic.Int64 // see Relinking

	degradation degradation
	refusals    refusals
	eviction    Eviction

	// downUntil ends a pause in which nobody asks the server. Without the pause, every read would wait for its own timeout before it goes to its loader, for as
	// long as the server is away.
	downUntil atomic.Int64

	// owns are the slots that the server said it owns, when it was last asked on the link. Those of a replica are its primary's, by beats: see beat_slots.go.
	owns atomic.Pointer[slotSet]

	// Of a primary whose replicas may be read: see replicas.go.
	positions    positions
	replicas     replicaSet
	mirrors      mirrors
	Replica      atomic.Pointer[Server] // the one that reads go to; nil for none
	replicaFloor atomic.Int64           // what it has to have come to, so that it is no further behind than one before

	// Of a primary of which a replica is to tell what changes: see follow.go.
	candidate atomic.Pointer[Server] // the replica that is to
	follows   atomic.Pointer[Server] // the one that does; nil while the primary does
	home      atomic.Bool            // the next link has to be one to the primary
	homing    background.Signal      // holds a token when there may be no link

	// Of a replica.
	Primary   *Server
	following following

	mu      sync.Mutex
	failure error // why there is no link yet
	since   time.Time
}

// A Link tells which keys change: that of a tracker, or the bus, or a relay.
type Link interface {
	Fence(context.Context) error // always an error if the link cannot say that nothing is on its way
	Status() tracking.Status
	Close(context.Context) error
}

func (p *Pool) newServer(node tracking.Node) *Server {
	s := &Server{pool: p, Node: node, Name: telemetry.ParseServer(node.Address), Shard: p.Local.NewShard(), since: time.Now()}
	s.fetches.send = s.sendTogether
	s.replicas.changed, s.homing = background.NewSignal(), background.NewSignal()
	s.Canary.live, s.degradation.kicked = background.NewSignal(), background.NewSignal()
	return s
}

// open makes the link and the connections for data. If open fails, nothing is left behind but the shard. With Degrade, open succeeds without a link.
func (s *Server) open(ctx context.Context) error {
	if s.invalid != nil {
		return fmt.Errorf("nearcache: Options.Redis: %w", s.invalid)
	}
	// Both are made at once: each takes several round trips.
	reaching, giveUp := context.WithCancel(ctx)
	defer giveUp()
	reached := make(chan error, 1)
	go func() { reached <- s.guard.Reach(reaching) }()
	err := s.openLink(ctx)
	if errors.Is(err, tracking.ErrNotPrimary) { // the server may have been demoted a moment ago, and its name lead to the next one
		err = s.openLink(ctx)
	}
	if err != nil && !s.Degraded() {
		giveUp()
		<-reached //nolint:errcheck // the link says what is wrong
		return err
	}
	if err := <-reached; err != nil {
		err = fmt.Errorf("nearcache: cannot connect to Redis at %q: %w", s.Node.Address, s.pool.Secrets.Redact(err))
		if l := s.link(); l != nil {
			err = errors.Join(err, l.Close(ctx))
		}
		return s.failed(err)
	}
	return nil
}

// newPrimary makes a server that is to be opened. Its address is fixed if a cluster or sentinels have named it. Otherwise the address is a name, which may
// come to lead elsewhere.
func (p *Pool) newPrimary(node tracking.Node, fixed bool) *Server {
	s := p.newServer(node)
	s.guard, s.invalid = conn.New(conn.Options{Redis: p.optionFor(node.Address), Timeout: p.RemoteTimeout, Doubt: s.doubt, Fixed: fixed})
	if s.invalid == nil {
		s.Redis = s.guard.FailFast() // before anybody else knows the server: see Pool.All
		s.gatherer.Client = s.Redis
	}
	return s
}

// Patient returns the client for a write that nothing else can replace. The client waits while a name leads to no primary.
func (s *Server) Patient(redis rueidis.Client) rueidis.Client {
	if redis == s.Redis && s.guard != nil {
		return s.guard.Client()
	}
	return redis
}

// doubt gives up the link, because the server is no longer the one to follow.
func (s *Server) doubt(evidence error) {
	if r := s.follows.Load(); r != nil {
		s.home.Store(true) // also if the replica is lost meanwhile
		s.goHome(r, evidence)
	} else if tracker, ok := s.link().(*tracking.Tracker); ok {
		if status := tracker.Status(); status.Live {
			tracker.Doubt(status.Epoch, evidence)
		}
	}
}

// reopenLink makes the link of a server that has none, unless somebody else has just made it.
func (s *Server) reopenLink(ctx context.Context) error {
	s.opening.Lock()
	defer s.opening.Unlock()
	if s.link() != nil {
		return nil
	}
	return s.openLink(ctx)
}

// linkOptions returns the options that the links of primaries and of replicas have in common.
func (s *Server) linkOptions(redis rueidis.ClientOption, handler tracking.Handler) tracking.Options {
	options := tracking.Options{
		Redis:     redis,
		Prefixes:  s.announced(),
		Handler:   handler,
		Replica:   s.Primary != nil,
		Heartbeat: s.pool.Heartbeat,
		Deadline:  s.pool.linkDeadline(),
		Logger:    s.pool.Logger,
	}
	if slices.Contains(options.Prefixes, "") { // nearcache.AllKeys
		options.Prefixes, options.All = nil, true
	}
	return options
}

// openLink makes the link. If tracking is not allowed and the policy is Degrade, the server is degraded.
func (s *Server) openLink(ctx context.Context) error {
	options := s.linkOptions(s.guard.TrackingOption(), (*LinkHandler)(s))
	options.Node = s.Node.ID
	if s.Node.ID != "" {
		options.Topology = (*LinkHandler)(s).Topology
	}
	switch {
	case s.pool.readsReplicas():
		options.Position = (*LinkHandler)(s).Position
	case !s.mayFollow(): // else the fleet is too large for questions to the primary
		options.Resumed = (*LinkHandler)(s).Resumed
	}
	tracker, err := tracking.Open(ctx, options)
	if err != nil {
		if s.pool.Degrade && errors.Is(err, tracking.ErrNoTracking) {
			s.degrade(ctx, 0, err)
		}
		return s.failed(fmt.Errorf("nearcache: %w", err))
	}
	s.SetLink(tracker)
	s.follow()
	return nil
}

// tend starts the background work of a server that is open. The work may need all other servers.
func (s *Server) tend() {
	s.tending.Start(s.keepConnected)
	if s.pool.Canary > 0 {
		s.tending.Start(s.keepCanary)
	}
	if s.pool.Degrade {
		s.tending.Start(s.keepMode)
	}
	if s.pool.readsReplicas() || s.mayFollow() {
		s.tending.Start(s.keepReplica)
	}
	if s.mayFollow() {
		s.tending.Start(s.keepHome)
	}
}

// keepConnected finds out when the server can be reached again, although nobody has anything to ask, and when the server no longer refuses something.
func (s *Server) keepConnected(ctx context.Context) {
	for background.Pause(ctx, unrest) == nil {
		s.endRefusals(ctx)
		trouble := s.guard.DialFailure()
		if trouble == nil && !s.Away() {
			s.Did(Connections)
			s.reachable() // any dial may have ended the trouble, also that of a link which the server refuses to track
			continue
		}
		if trouble != nil {
			s.Heed(ctx, Connections, "", trouble)
		}
		attempt, cancel := context.WithTimeout(ctx, s.pool.RemoteTimeout)
		if s.guard.Check(attempt) == nil && s.guard.DialFailure() == nil { // else it notes why
			s.reachable()
		}
		cancel()
	}
}

// claims reports whether the server itself has said that it owns the key prefix+key. A server in no cluster owns all keys. A server without a link is not
// asked. A replica owns what its primary owns.
func (s *Server) claims(prefix, key string) bool {
	if s.Primary != nil {
		return s.Primary.claims(prefix, key)
	}
	if s.Node.ID == "" || s.Degraded() {
		return true
	}
	owns := s.owned()
	return owns != nil && owns.has(tracking.Slot(prefix, key))
}

func (s *Server) failed(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failure = err
	return err
}

// SetLink gives the server its link.
func (s *Server) SetLink(l Link) { s.linked.Store(&l) }

func (s *Server) link() Link {
	if r := s.follows.Load(); r != nil {
		return relay{s, r}
	}
	if l := s.linked.Load(); l != nil {
		return *l
	}
	return nil
}

// RunID returns the run ID of the server, or "" if it is unknown.
func (s *Server) RunID() string {
	if s.guard == nil {
		return ""
	}
	return s.guard.RunID()
}

// Process tells the server from another one that has taken its place, such as after an upgrade.
func (s *Server) Process() any {
	if run := s.RunID(); run != "" {
		return run
	}
	return s.Status().Server
}

// Status returns the state of the link, or why there is no link yet.
func (s *Server) Status() tracking.Status {
	if l := s.link(); l != nil {
		status := l.Status()
		if s.mayFollow() { // whose links are of several trackers
			links, _ := s.linkState()
			status.Reconnects = max(links, 1) - 1
		}
		return status
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return tracking.Status{Server: tracking.Server{Address: s.Node.Address}, Since: s.since, LastError: s.failure}
}

// fence returns once L1 knows every write that the server acknowledged before since, and the replica that is read has come that far. It returns that replica.
func (s *Server) fence(ctx context.Context, since localcache.Instant) (r *Server, err error) {
	if err = s.fenceLink(ctx); err != nil {
		return nil, err
	}
	if r = s.Replica.Load(); r != nil {
		err = r.fenceReplica(ctx, since)
	}
	return r, err
}

func (s *Server) fenceLink(ctx context.Context) error {
	if s.Degraded() {
		s.degradation.mu.Lock()
		defer s.degradation.mu.Unlock()
		err := fmt.Errorf("nearcache: L1 is degraded to %q, and there is no fence without tracking: %w", s.Mode(), s.degradation.reason)
		if !errors.Is(err, tracking.ErrNoTracking) {
			err = fmt.Errorf("%w: %w", tracking.ErrNoTracking, err)
		}
		return err
	}
	return s.fenceAny(ctx)
}

// fenceAny fences the link that there is, and the next one if the server has moved on to that meanwhile: see follow.go.
func (s *Server) fenceAny(ctx context.Context) error {
	for {
		l := s.link()
		if l == nil {
			return fmt.Errorf("%w: %w", tracking.ErrLinkDown, s.Status().LastError)
		}
		if err := l.Fence(ctx); err == nil || ctx.Err() != nil || s.link() == l {
			return err
		}
	}
}

// TooFar reports whether L1 can never be certain enough for a read: two round trips of the link take longer than the bound of the read. Redis itself answers
// after one round trip. A read that accepts nothing older than now is fenced all the same, and pays two round trips for what L1 holds.
func (s *Server) TooFar(bound time.Duration) bool {
	if s.follows.Load() != nil {
		return true // it has to ask the primary how far that is, and can as well ask for the value
	}
	if bound <= 0 {
		return false
	}
	way := s.Status().RoundTrip
	if 2*way <= bound {
		return false
	}
	s.far.Do(func() {
		s.pool.Logger.LogAttrs(context.Background(), slog.LevelWarn,
			"nearcache: reads go to Redis: two round trips to the server take longer than the staleness that they accept: raise Options.MaxStaleness",
			slog.String("server", s.Node.Address), slog.Duration("round_trip", way), slog.Duration("max_staleness", bound))
	})
	return true
}

// ToldSince reports whether the link has been live since an instant. Then all deletions since that instant have been announced, except those of the last
// moments, which the bound allows.
func (s *Server) ToldSince(read localcache.Instant, bound time.Duration) bool {
	status := s.Status()
	lived := time.Since(status.Since)
	now := localcache.Now()
	return status.Live && s.Shard.Live() && !s.Degraded() && now.Sub(read) < lived && s.Shard.AsOf() >= now.Add(-bound)
}

// suspend ends the use of everything that came from the server or its replica. A replica that is opened later finds the client closed, or the server without
// keys.
func (s *Server) suspend() {
	s.Shard.Suspend()
	for _, r := range []*Server{s.Replica.Load(), s.candidate.Load(), s.follows.Load()} {
		if r != nil {
			r.turnAway(errDropped)
		}
	}
}

// close ends the server. The order matters: nothing can be stored after its protection is gone.
func (s *Server) close(ctx context.Context) (err error) {
	s.suspend()
	err = s.tending.Stop(ctx)
	if l := s.link(); l != nil {
		err = errors.Join(err, l.Close(ctx))
	}
	if s.Redis != nil {
		s.Redis.Close() // and with it the guard
	}
	s.fetches.close()
	s.Shard.Close()
	return err
}

func (s *Server) reachable() {
	if s.downUntil.Load() != 0 {
		s.downUntil.Store(0)
	}
}

// A LinkHandler is a server as its link sees it. The goroutine that reads the link calls the methods, so no method may block.
type LinkHandler Server

// Live says that the link has come up.
func (h *LinkHandler) Live(asOf time.Time) { h.live(asOf, false) }

// Resumed says that the link has come up, and that the server has changed nothing since the link before.
func (h *LinkHandler) Resumed(asOf time.Time) { h.live(asOf, true) }

func (h *LinkHandler) live(asOf time.Time, unchanged bool) {
	if h.pool.closed.Load() || h.follows.Load() != nil {
		return
	}
	h.guard.Live()
	(*Server)(h).reachable()
	protects, resumed := (*Server)(h).linkLive(asOf, unchanged)
	if !protects {
		return
	}
	h.Canary.renew()
	h.pool.News.Wake()
	h.pool.News.Linked((*Server)(h), resumed)
}

// Invalidate says that somebody has written a key.
func (h *LinkHandler) Invalidate(key string) {
	if !h.Canary.pushed(key) && !h.probes.pushed(key) {
		h.pool.News.Invalidate(key)
	}
}

// Flush says that all keys may have changed.
func (h *LinkHandler) Flush() {
	h.probes.end() // pushes arrive
	h.forget(FlushAll)
}

// Overflow is Flush for a push with too many keys.
func (h *LinkHandler) Overflow() {
	h.probes.end()
	h.forget(FlushOverflow)
}

// forget has L1 forget everything that came from the server.
func (h *LinkHandler) forget(why FlushReason) {
	h.Shard.Flush()
	if r := h.Replica.Load(); r != nil {
		r.Shard.Flush() // the slots that one has lost, the other has lost as well
	}
	h.pool.News.Flushed(why)
	h.Canary.end()
	h.pool.News.Wake()
}

// Lost says that the link is down.
func (h *LinkHandler) Lost(err error) {
	if h.follows.Load() == nil {
		h.lose(err)
	}
}

func (h *LinkHandler) lose(err error) {
	closed := h.pool.closed.Load()
	if lost := (*Server)(h).linkLost(err, h.pool.Freeze && !closed); lost && !closed {
		h.pool.News.Flushed(FlushReconnect)
	}
	h.guard.Lost(errors.Is(err, tracking.ErrNotPrimary) || errors.Is(err, conn.ErrNotPrimary))
	h.Canary.end()
	h.pool.News.Wake()
	h.pool.watch.kicked.Give()
}

// Confirm says that L1 knows every write that the server had acknowledged at an instant.
func (h *LinkHandler) Confirm(asOf time.Time) {
	if h.follows.Load() == nil {
		(*Server)(h).linkConfirms(asOf)
		(*Server)(h).moveOn(localcache.At(asOf))
	}
}

// Topology takes in what the server says of the slots of its cluster. Keys in a slot that the server has lost are written elsewhere from then on, and may have
// been dropped without a word. So L1 forgets everything that came from the server. Slots that the server has gained do no harm: nothing was read from them
// here.
func (h *LinkHandler) Topology(topology tracking.Topology) {
	owns := ownedBy(topology, topology.Self)
	if before := h.owns.Swap(owns); before != nil && !owns.contains(before) {
		h.forget(FlushTopology)
	}
	h.pool.watch.report(topology)
}
