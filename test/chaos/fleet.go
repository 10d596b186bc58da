package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/internal/linearizability"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// A fleet is one Redis, the nodes before it, and everybody who reads, writes and does harm.
type fleet struct {
	seed       uint64
	tracking   nearcache.TrackingPolicy // of all nodes but one
	oracle     *oracle.Oracle
	orders     *linearizability.Checker
	servers    []*redistest.Server
	name       *rig.Name         // leads to them
	broker     *redistest.Server // nil unless the nodes require a bus
	login      *rig.Credentials
	source     *memorySource
	directory  string // for the source's socket
	cable      *cable
	wires      []nodeWires // by node
	nodes      []*node     // of this process
	child      *child      // the last node
	outside    *wire       // of who is no node; nil if the name never moves
	outsider   rueidis.Client
	direct     *direct
	bystanders bystanders
	writers    *writers
	commits    *commits
	bulkPicker *picker

	visits  visits
	faults  map[string]*atomic.Uint64
	journal journal
	running sync.WaitGroup
}

// nodeWires are the two ways of a node to Redis.
type nodeWires struct{ data, link *wire }

func (w nodeWires) addresses() wires { return wires{Data: w.data.address, Link: w.link.address} }

// nodeConfigs are the nodes of every run. The last is the child.
var nodeConfigs = []nodeConfig{
	{Bound: time.Second, Verify: true, Through: true},
	{Bound: 200 * time.Millisecond, Ahead: true},
	{Bound: 500 * time.Millisecond, MaxBytes: 1 << 20, FailSafe: true}, // too small for what it reads
	{Bound: 250 * time.Millisecond, StaleLimit: 2 * time.Second},
	{Bound: 400 * time.Millisecond},
}

// retain is how long the oracle remembers, more than any bound and any stopped process.
const retain = 12 * time.Second

// newFleet returns a fleet in which nothing runs yet.
func newFleet(topology string, seed uint64) *fleet {
	f := &fleet{seed: seed, login: new(rig.Credentials), source: newMemorySource(), faults: map[string]*atomic.Uint64{}}
	f.login.Set("first-password")
	f.bulkPicker = newPicker(seed, 3<<32)
	for _, l := range lanes(topology) {
		for _, kind := range l.deck {
			f.faults[kind] = new(atomic.Uint64)
		}
	}
	f.orders = linearizability.New(func(h oracle.History, text string) { f.oracle.Unordered(h.Key, text) })
	return f
}

func startFleet(
	ctx context.Context, topology string, tracking nearcache.TrackingPolicy, seed uint64,
	onViolation func(oracle.Violation),
) (f *fleet, err error) {
	f = newFleet(topology, seed)
	f.tracking = tracking
	f.oracle = oracle.New(oracle.Options{
		Keys: oracleKeys, Nodes: nodesOf(topology), Retain: retain,
		Sourced:     atSource,
		OnViolation: onViolation,
		Sample:      oracle.Sampling{Keys: sampledKeys, Reads: 48, Take: f.orders.Offer},
	})
	defer func() {
		if err != nil {
			err = errors.Join(err, f.close())
		}
	}()
	f.running.Go(f.orders.Run)
	if err := f.startServers(ctx, topology); err != nil {
		return f, err
	}
	if f.outsider, err = rueidis.NewClient(f.outsideOption()); err != nil {
		return f, err
	}
	if f.direct, err = newDirect(f); err != nil {
		return f, err
	}
	f.bystanders.redis = f.outsider
	if err := f.bystanders.plant(ctx); err != nil {
		return f, err
	}
	if f.directory, err = os.MkdirTemp("", "chaos-"); err != nil {
		return f, err
	}
	var why error
	if f.cable, why = layCable(ctx); why != nil {
		warn("half-open connections are black holes, since there is no network namespace: %v", why)
	}
	f.writers = &writers{oracle: f.oracle, source: f.source, redis: f.outsider}
	if err := f.writers.fill(ctx); err != nil {
		return f, err
	}
	for id := range nodeConfigs {
		if err := f.startNode(ctx, id); err != nil {
			return f, fmt.Errorf("chaos: node %d: %w", id, err)
		}
	}
	f.writers.nodes = f.nodes
	if f.commits, err = newCommits(ctx, f.nodes, onViolation); err != nil {
		return f, err
	}
	if f.commits.listens, err = net.Listen("unix", filepath.Join(f.directory, "commits")); err != nil {
		return f, err
	}
	f.running.Go(f.commits.serve)
	if topology == named {
		_, err = f.layWires(visitorConfig.ID, rig.Loopback)
	}
	return f, err
}

// startServers starts one server, or two of which one is the other's replica. The name leads to the first.
func (f *fleet) startServers(ctx context.Context, topology string) error {
	start := func() (*redistest.Server, error) {
		s, err := redistest.Run(ctx, redistest.Config{
			Persistent: true,
			Users:      []string{nodeUser + " on >" + f.login.Get() + " ~* &* +@all"},
			Settings:   []string{"lua-time-limit 50"},
		})
		if err == nil {
			f.servers = append(f.servers, s)
		}
		return s, err
	}
	primary, err := start()
	if err != nil {
		return err
	}
	f.name = new(rig.Name)
	f.name.Assign(primary, nil)
	if topology != named {
		return nil
	}
	replica, err := start()
	if err != nil {
		return err
	}
	f.name.Assign(primary, replica)
	if err := follow(ctx, replica, primary); err != nil {
		return err
	}
	f.outside, err = newWire("outside", rig.Loopback, func() string { return f.primary().Addr() })
	return err
}

// primary returns the server that takes writes. It changes in the lane of the servers' faults alone.
func (f *fleet) primary() *redistest.Server {
	primary, _ := f.name.Servers()
	return primary
}

// outsideOption is for those who are no nodes: they connect past all faults of the network, as the administrator.
func (f *fleet) outsideOption() rueidis.ClientOption {
	option := f.primary().AdminOption()
	if f.outside != nil {
		option.InitAddress = []string{f.outside.address}
	}
	option.DisableRetry = true // a write that is tried again may undo another
	option.ReadBufferEachConn, option.WriteBufferEachConn = 64<<10, 64<<10
	return option
}

// layWires makes a node's ways to the name. The first node's data are the first to see a move, and its link is the last; with the last node it is the
// other way round.
func (f *fleet) layWires(id int, listen string) (w nodeWires, err error) {
	late := float64(id) / float64(len(nodeConfigs))
	if w.data, err = newWire(fmt.Sprintf("data %d", id), listen, func() string { return f.name.Resolve(late) }); err != nil {
		return w, err
	}
	if w.link, err = newWire(fmt.Sprintf("link %d", id), listen, func() string { return f.name.Resolve(1 - late) }); err != nil {
		return w, errors.Join(err, w.data.close())
	}
	f.wires = append(f.wires, w)
	return w, nil
}

func (f *fleet) startNode(ctx context.Context, id int) (err error) {
	config := nodeConfigs[id]
	config.ID, config.Overwrites = id, readersOverwrite(f.seed)
	if uint64(id) != f.seed%uint64(len(nodeConfigs)) { // one node keeps the default, as during a rollout
		config.Tracking = f.tracking
	}
	isChild := id == len(nodeConfigs)-1
	listen := rig.Loopback
	if isChild {
		listen = f.cable.address
	}
	w, err := f.layWires(id, listen)
	if err != nil {
		return err
	}
	config.Wires = w.addresses()
	if !isChild {
		n, err := awaitNode(ctx, config, f.login, f.source)
		if err != nil {
			return err
		}
		f.nodes = append(f.nodes, n)
		return n.openViews(ctx, allInputs)
	}
	f.cable.wires = []*wire{w.data, w.link}
	socket := filepath.Join(f.directory, "source")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		return err
	}
	f.running.Go(func() { f.source.serve(listener) })
	f.source.stop = func() { _ = listener.Close() }
	f.child, err = startChild(childConfig{Node: config, Password: f.login.Get(), Source: socket, Seed: f.seed}, f.cable.through())
	if err != nil {
		return err
	}
	f.running.Go(func() { f.child.listen(f.oracle) })
	return f.child.await(ctx)
}

// close ends everything that was started. The nodes go before the server, and the server before the wires.
func (f *fleet) close() (err error) {
	if f.child != nil {
		err = errors.Join(err, f.child.close())
	}
	if f.commits != nil {
		err = errors.Join(err, f.commits.close())
	}
	for _, n := range f.nodes {
		err = errors.Join(err, n.close())
	}
	if f.source.stop != nil {
		f.source.stop()
	}
	if f.direct != nil {
		f.direct.redis.Close()
	}
	if f.outsider != nil {
		f.outsider.Close()
	}
	for _, s := range f.servers {
		err = errors.Join(err, s.Close())
	}
	if f.broker != nil {
		err = errors.Join(err, f.broker.Close())
	}
	if f.outside != nil {
		err = errors.Join(err, f.outside.close())
	}
	for _, w := range f.wires {
		err = errors.Join(err, w.data.close(), w.link.close())
	}
	if f.cable != nil {
		err = errors.Join(err, f.cable.remove())
	}
	if f.directory != "" {
		err = errors.Join(err, os.RemoveAll(f.directory))
	}
	f.orders.Close()
	f.running.Wait()
	return err
}

// run reads and writes through all rounds of faults. It returns an error if a fault could not be done or healed, or if the nodes did
// not recover.
func (f *fleet) run(ctx context.Context, rounds []round) error {
	reading, stopReading := context.WithCancel(ctx)
	writing, stopWriting := context.WithCancel(ctx)
	defer stopReading()
	defer stopWriting()
	var readers, writers sync.WaitGroup
	for _, n := range f.nodes {
		readers.Go(func() {
			n.read(reading, f.seed, func(demand oracle.Demand, bound time.Duration) witness {
				return f.oracle.Reader(n.ID, demand, bound)
			})
		})
		readers.Go(func() { n.readViews(reading, f.seed, courtOf(f.oracle, n)) })
	}
	readers.Go(func() { f.direct.read(reading, f.seed) })
	readers.Go(func() { f.commits.read(reading, f.seed) })
	writers.Go(func() { f.writers.run(writing, f.seed) })
	writers.Go(func() { f.commits.write(writing, f.seed) })

	var err error
	for i, r := range rounds {
		if err = f.doRound(ctx, r); err != nil {
			err = fmt.Errorf("round %d: %w", i+1, err)
			break
		}
	}
	stopWriting()
	rig.MustEnd("writers", writers.Wait)
	stopReading()
	rig.MustEnd("readers", readers.Wait)
	return errors.Join(err, requireHits(f.nodes), requireCopies(f.nodes))
}

// doLanes does the faults of a round, and returns when all are healed.
func (f *fleet) doLanes(ctx context.Context, r round) error {
	failures := make([]error, len(r.Lanes))
	began := time.Now()
	var all sync.WaitGroup
	for i, events := range r.Lanes {
		all.Go(func() {
			for _, e := range events {
				select {
				case <-time.After(time.Until(began.Add(e.At))):
				case <-ctx.Done():
					return
				}
				if failures[i] = f.doEvent(e); failures[i] != nil {
					return
				}
			}
		})
	}
	all.Wait()
	return errors.Join(failures...)
}

func (f *fleet) doRound(ctx context.Context, r round) error {
	began := time.Now()
	if err := f.doLanes(ctx, r); err != nil {
		return err
	}
	if err := f.calmly(func() error { return f.commits.compare(ctx) }); err != nil {
		return err
	}
	select {
	case <-time.After(time.Until(began.Add(r.Length))):
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return f.calmly(func() error { return f.audit(ctx) })
}

// calmly does something while readers leave the processors to it.
func (f *fleet) calmly(do func() error) error {
	for _, n := range f.nodes {
		n.calm.Store(true)
		defer n.calm.Store(false)
	}
	return do()
}

// doEvent does a fault, lets it last, and heals it. What has begun is healed even if the run is given up.
func (f *fleet) doEvent(e event) error {
	f.journal.note("%s on node %d for %v", e.Kind, e.Node, e.Length.Round(time.Millisecond))
	f.faults[e.Kind].Add(1)
	ctx, cancel := context.WithTimeout(context.Background(), faultLimit+e.Length)
	defer cancel()
	heal, err := faultOf(e.Kind)(ctx, f, e)
	if heal == nil {
		return failed(e, err)
	}
	if err == nil {
		time.Sleep(e.Length)
	}
	ctx, cancel = context.WithTimeout(context.Background(), faultLimit)
	defer cancel()
	err = errors.Join(err, heal(ctx))
	f.journal.note("%s on node %d is over", e.Kind, e.Node)
	return failed(e, err)
}

func failed(e event, err error) error {
	if err != nil {
		return fmt.Errorf("chaos: fault %v: %w", e, err)
	}
	return nil
}

// A journal is the faults of late, for the report of a violation.
type journal struct {
	mu    sync.Mutex
	lines []journalLine
}

type journalLine struct {
	at   oracle.Instant
	text string
}

func (j *journal) note(format string, args ...any) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(j.lines) == 200 {
		j.lines = slices.Delete(j.lines, 0, 100)
	}
	j.lines = append(j.lines, journalLine{oracle.Now(), fmt.Sprintf(format, args...)})
}

// around tells what happened from some time before an instant.
func (j *journal) around(at oracle.Instant) string {
	j.mu.Lock()
	defer j.mu.Unlock()
	var b strings.Builder
	for _, line := range j.lines {
		if since := line.at.Sub(at); since > -10*time.Second {
			fmt.Fprintf(&b, "  fault %+.6fs  %s\n", since.Seconds(), line.text)
		}
	}
	return b.String()
}

// newSeed is for a run that was given none.
func newSeed() uint64 { return rand.Uint64() }
