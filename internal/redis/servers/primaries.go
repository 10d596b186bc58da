package servers

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/tracking"
)

// A watch tells when the routing may be out of date, in a cluster or behind sentinels. The zero watch is for a server on its own, and does nothing.
type watch struct {
	kicked   background.Signal // the topology may have changed
	reported background.Signal // a link has told of latest
	latest   atomic.Pointer[tracking.Topology]
}

// report passes on what one node says of the topology. It replaces an older report that nobody has read yet, and does not block.
func (w *watch) report(topology tracking.Topology) {
	w.latest.Store(&topology)
	w.reported.Give()
}

// primaries keep a server for each primary that owns keys, and the routing. They do so for a cluster, and for the one primary that sentinels name. Only the
// goroutine of run uses the fields; before run starts, Open does.
//
// Coherence does not rest on the routing; the routing only spares redirections, and forgets earlier. Coherence rests on three things:
//
//   - L1 keeps a value only under the shard of the server that gave the value, and a server answers only for what it owns.
//   - When a server says that it has lost a slot, L1 forgets everything that came from that server, before the as-of time of its link moves on.
//   - Every link evicts the keys that its server announces, whichever server they were read from.
type primaries struct {
	pool    *Pool
	source  topologySource
	mu      sync.Mutex // guards what follows while run is running: it may have been given up
	servers map[tracking.Node]*Server
	ready   map[*Server]bool
	opening map[*Server]context.CancelFunc
	view    tracking.Topology
	opened  chan *Server
	working sync.WaitGroup // what opens and ends servers in the background
	late    bool           // Redis was away when the client was opened: see OpenLater
}

// A topologySource knows which servers are primaries.
type topologySource interface {
	// ask returns who owns which slots. It is called by one goroutine at a time.
	ask(ctx context.Context, p *primaries) (tracking.Topology, error)
	// option says how to make a client that finds the server of a key by itself, given the addresses that can be reached.
	option(reached []string) rueidis.ClientOption
	kind() topologyKind
	close()
}

type topologyKind int

const (
	kindUnknown  topologyKind = iota // one address that has not answered yet
	kindName                         // one server behind a name, which may come to lead to another server
	kindCluster                      // the keys are divided into slots
	kindSentinel                     // sentinels name the primary
)

// interval is how often the topology is asked for when nothing happens.
func (k topologyKind) interval() time.Duration {
	if k == kindSentinel {
		return time.Second // a replaced primary may not know that, and then no link reports it
	}
	return 10 * time.Second // links report changes sooner
}

const (
	// unrest is how often the topology is asked for while a primary cannot be reached, or slots have no owner.
	unrest = 500 * time.Millisecond
	// calm is the least time between two questions. A slot on the move redirects many reads, and each of them asks.
	calm = 50 * time.Millisecond
)

// connectPrimaries opens a link to every primary. It fails if tracking is not allowed, or if no primary can be reached. A primary that is away is tried again
// later.
func (p *Pool) connectPrimaries(ctx context.Context, source topologySource) error {
	all := p.newPrimaries(source)
	view, err := source.ask(ctx, all)
	if err != nil {
		return fmt.Errorf("nearcache: %w", p.Secrets.Redact(err))
	}
	primaries := primariesOf(view)
	outcomes := make([]error, len(primaries))
	var opening sync.WaitGroup
	for i, node := range primaries {
		s := all.add(node)
		opening.Go(func() { outcomes[i] = s.open(ctx) })
	}
	opening.Wait()
	for i, node := range primaries {
		if outcomes[i] == nil {
			all.ready[all.servers[node]] = true
		}
	}
	failures := lists.Filter(outcomes, func(err error) bool { return err != nil })
	for _, err := range failures {
		if !errors.Is(err, tracking.ErrLinkDown) && !errors.Is(err, tracking.ErrNotPrimary) || len(failures) == len(primaries) {
			return errors.Join(failures...)
		}
		p.Warn(ctx, "nearcache: a primary cannot be reached; will try again", err)
	}
	if p.Client, err = all.finder(); err != nil {
		return err
	}
	p.unowned.Redis = p.Client
	for s := range all.ready {
		s.tend()
	}
	if err := InParallel(slices.Collect(maps.Keys(all.ready)), func(s *Server) error { return s.prove(ctx) }); err != nil {
		return err
	}
	all.view = view
	all.route()
	p.Background.Start(all.run)
	return nil
}

// newPrimaries prepares the pool for several servers, of which none is known yet.
func (p *Pool) newPrimaries(source topologySource) *primaries {
	p.watch.kicked, p.watch.reported = background.NewSignal(), background.NewSignal()
	all := &primaries{
		pool: p, source: source, servers: make(map[tracking.Node]*Server), ready: make(map[*Server]bool),
		opening: make(map[*Server]context.CancelFunc), opened: make(chan *Server),
	}
	p.unowned = p.newServer(tracking.Node{Address: p.Redis.InitAddress[0]})
	p.primaries = all
	all.route()
	return all
}

// finder makes the client that finds the server of a key by itself. It is for keys of which the routing knows no owner, or the wrong one.
func (p *primaries) finder() (rueidis.Client, error) {
	var reached []string
	for node, s := range p.servers {
		if p.ready[s] {
			reached = append(reached, node.Address)
			if p.source.kind() == kindName {
				return s.guard.Client(), nil
			}
		}
	}
	option := p.source.option(reached)
	redis, err := rueidis.NewClient(option)
	if err != nil {
		return nil, fmt.Errorf("nearcache: cannot connect to Redis at %q: %w", option.InitAddress, p.pool.Secrets.Redact(err))
	}
	if p.source.kind() == kindCluster {
		return redis, nil
	}
	return conn.Retrying(redis, p.pool.RemoteTimeout), nil // a node of a cluster says MOVED instead
}

// add makes a server that is not open yet.
func (p *primaries) add(node tracking.Node) *Server {
	s := p.pool.newPrimary(node, p.source.kind() != kindName)
	p.servers[node] = s
	return s
}

func (p *primaries) run(ctx context.Context) {
	p.mu.Lock()
	for _, s := range p.servers {
		if !p.ready[s] {
			p.openLater(ctx, s)
		}
	}
	p.mu.Unlock()
	timer := time.NewTimer(unrest)
	defer timer.Stop()
	asked := time.Now()
	for {
		select {
		case <-p.pool.watch.reported:
			p.adopt(ctx, *p.pool.watch.latest.Load())
		case s := <-p.opened:
			p.nowOpen(ctx, s)
		case <-timer.C:
			p.refresh(ctx)
			asked = time.Now()
		case <-p.pool.watch.kicked:
			if wait := calm - time.Since(asked); wait > 0 {
				timer.Reset(wait)
				continue
			}
			p.refresh(ctx)
			asked = time.Now()
		case <-ctx.Done():
			p.working.Wait()
			return
		}
		if p.late {
			p.arrive(ctx)
		}
		if p.settled() && !p.late {
			timer.Reset(p.source.kind().interval())
		} else {
			timer.Reset(unrest)
		}
	}
}

func (p *primaries) refresh(ctx context.Context) {
	view, err := p.source.ask(ctx, p)
	if err == nil {
		p.adopt(ctx, view)
	} else if ctx.Err() == nil {
		_ = p.pool.unowned.failed(p.pool.Secrets.Redact(err))
	}
}

// settled reports whether every slot has an owner whose link is live.
func (p *primaries) settled() bool {
	owned := 0
	for _, r := range p.view.Slots {
		s := p.servers[r.Primary]
		if s == nil || !s.Degraded() && !s.Shard.Live() {
			return false
		}
		owned += r.Last - r.First + 1
	}
	return owned == tracking.Slots
}

// adopt routes by a new view. It opens new primaries and lets others go.
func (p *primaries) adopt(ctx context.Context, view tracking.Topology) {
	if len(view.Slots) == 0 {
		return // of a node that belongs to no cluster, or not yet
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.view = view
	primaries := primariesOf(view)
	for _, node := range primaries {
		if p.servers[node] == nil {
			p.openLater(ctx, p.add(node))
		}
	}
	var gone []*Server
	for node, s := range p.servers {
		if slices.Contains(primaries, node) {
			continue
		}
		delete(p.servers, node)
		if cancel := p.opening[s]; cancel != nil {
			cancel()
			delete(p.opening, s)
			continue
		}
		delete(p.ready, s)
		gone = append(gone, s)
	}
	p.route()
	for _, s := range gone {
		p.working.Go(func() { p.leave(ctx, s) })
	}
}

// openLater opens a server in the background. It tries until it succeeds, or until the server is no longer wanted.
func (p *primaries) openLater(ctx context.Context, s *Server) {
	ctx, cancel := context.WithCancel(ctx)
	p.opening[s] = cancel
	late := p.late
	p.working.Go(func() {
		defer cancel()
		for wait := time.Duration(0); background.Pause(ctx, wait) == nil; wait = unrest {
			if s.open(ctx) != nil || late && s.proveLate(ctx) != nil {
				continue
			}
			select {
			case p.opened <- s:
				return
			case <-ctx.Done():
			}
		}
		p.end(ctx, s)
	})
}

// nowOpen gives its part of the keys to a server that was opened in the background, unless the server is no longer wanted.
func (p *primaries) nowOpen(ctx context.Context, s *Server) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.opening[s] == nil {
		p.working.Go(func() { p.leave(ctx, s) })
		return
	}
	delete(p.opening, s)
	p.ready[s] = true
	s.tend()
	p.route()
}

// leave ends a server that no longer owns anything. Requests may still be on its connections, and get the time to be answered.
func (p *primaries) leave(ctx context.Context, s *Server) {
	s.suspend()
	_ = background.Pause(ctx, 2*p.pool.RemoteTimeout)
	p.end(ctx, s)
}

// end closes a server, and gives up on what does not end in time.
func (p *primaries) end(ctx context.Context, s *Server) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), p.pool.RemoteTimeout)
	defer cancel()
	_ = s.close(ctx)
}

// route publishes the routing, and then forgets everything that came from a server that has lost a slot. The order matters. A reader who takes a token after
// the flush finds the new routing when ShardFor asks whether the answer may be kept.
func (p *primaries) route() {
	next := &routing{only: p.pool.unowned}
	if p.source.kind() == kindCluster {
		next.only, next.slots = nil, new([tracking.Slots]*Server)
		for slot := range next.slots {
			next.slots[slot] = p.pool.unowned
		}
	}
	replicas := make(map[*Server][]tracking.Node)
	for _, r := range p.view.Slots {
		s := p.servers[r.Primary]
		if s != nil {
			for _, node := range r.Replicas {
				if !slices.Contains(replicas[s], node) {
					replicas[s] = append(replicas[s], node)
				}
			}
		}
		switch {
		case s == nil || !p.ready[s] || p.late:
		case next.slots == nil:
			next.only = s
		default:
			for slot := r.First; slot <= r.Last; slot++ {
				next.slots[slot] = s
			}
		}
	}
	for _, s := range p.servers {
		s.replicas.set(replicas[s])
	}
	next.servers = slices.Collect(maps.Values(p.servers))
	slices.SortFunc(next.servers, func(a, b *Server) int { return compareAddress(a.Node, b.Node) })
	before := p.pool.routing.Swap(next)
	for s := range before.lostTo(next) {
		if s != p.pool.unowned {
			(*LinkHandler)(s).forget(FlushTopology)
		}
	}
}

func compareAddress(a, b tracking.Node) int { return strings.Compare(a.Address, b.Address) }

// close ends all servers. Nothing else may be running.
func (p *primaries) close(ctx context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.source.close()
	return InParallel(slices.Collect(maps.Values(p.servers)), func(s *Server) error { return s.close(ctx) })
}

// primariesOf returns the nodes that own slots and whose addresses are known.
func primariesOf(view tracking.Topology) []tracking.Node {
	var primaries []tracking.Node
	for _, r := range view.Slots {
		if r.Primary.Address != "" && !slices.Contains(primaries, r.Primary) {
			primaries = append(primaries, r.Primary)
		}
	}
	return primaries
}
