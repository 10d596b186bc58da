package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// A deployment is several servers, behind which the keys change hands.
type deployment interface {
	// option is how its clients connect.
	option() rueidis.ClientOption
	goRedis() redis.UniversalClient
	// servers are those with data, whether they run or not.
	servers() []*redistest.Server
	// calm returns when all is as it was at first.
	calm(ctx context.Context) error
	faults() []topologyFault
	Close() error
}

// A topologyFault does its harm and heals it. Writers go on meanwhile, unless it holds the gate.
type topologyFault struct {
	kind string
	do   func(ctx context.Context, f *topologyFleet) error
}

// A topologyFleet is a deployment, the nodes before it, and everybody who reads, writes and does harm. Its keys are those of topologyClasses, and the mirrored ones.
//
// Servers that fail lose what they have acknowledged and not replicated, which no cache can undo for these keys. So the writers pause for the moment in which a
// primary is killed or replaced, until its replica has everything: then nothing is lost, and the oracle knows what each read may return.
// The faults of loss.go lose the writes of further caches, which have a database.
// Readers never pause. Two primaries of the same keys, each of which answers its own clients, are outside the promise: a primary is
// not stopped for longer than it takes to be replaced.
type topologyFleet struct {
	deployment
	seed     uint64
	tracking nearcache.TrackingPolicy // of all nodes but replicaReader
	oracle   *oracle.Oracle
	writers  *writers
	nodes    []*topologyNode
	pick     *picker // of faults
	counts   map[string]int
	journal  journal

	bystanders bystanders

	losses            int    // failovers that have lost writes
	lostInvalidations uint64 // reads that differed from the database after those

	looked, followed atomic.Uint64 // how often a node was looked at during the faults, and followed a replica
}

type topologyNode struct {
	*node
	followsReplicas bool
}

var topologyBounds = []time.Duration{time.Second, 400 * time.Millisecond, 600 * time.Millisecond, 500 * time.Millisecond}

// topologyClasses are the keys that there are: those of typed caches, and those of go-redis, whose reads of one key follow no order with a typed cache's.
var topologyClasses = []class{plain, commanded}

// replicaReader is the node that reads replicas.
const replicaReader = 3

// openDeployment starts the servers of a topology.
func openDeployment(ctx context.Context, topology string) (deployment, error) {
	switch topology {
	case clustered:
		c, err := redistest.RunCluster(ctx, redistest.ClusterConfig{DetectsFailures: true})
		return clusterDeployment{c}, err
	case watched:
		s, err := redistest.RunSentinel(ctx, redistest.SentinelConfig{DetectsFailures: true})
		return sentinelDeployment{s}, err
	case "replicas":
		return runReplicas(ctx)
	}
	return nil, fmt.Errorf("chaos: -topology is %q: it must be single, name, cluster, sentinel, replicas or bus", topology)
}

// runTopology does faults of a topology for a while and prints what came of it. It reports whether every promise was kept.
func runTopology(
	ctx context.Context, topology string, tracking nearcache.TrackingPolicy, seed uint64, duration time.Duration,
) (kept bool, err error) {
	fmt.Printf("%s, seed %d\n", topology, seed)
	starting, cancel := context.WithTimeout(ctx, 4*rig.Patience)
	defer cancel()
	d, err := openDeployment(starting, topology)
	if err != nil {
		return false, err
	}
	f := &topologyFleet{deployment: d, seed: seed, pick: newPicker(seed, 4<<32), counts: make(map[string]int)}
	f.tracking = tracking
	defer func() { err = errors.Join(err, f.close()) }()
	var mu sync.Mutex
	shown := 0
	f.oracle = oracle.New(oracle.Options{
		Keys: oracleKeys, Nodes: len(topologyBounds), Retain: retain,
		OnViolation: func(v oracle.Violation) {
			mu.Lock()
			defer mu.Unlock()
			if shown++; shown <= shownViolations {
				fmt.Printf("%v%s  seed %d\n", v, f.journal.around(v.Read.Began), seed)
			}
		},
	})
	if err := f.start(starting); err != nil {
		return false, err
	}
	began := time.Now()
	err = f.run(ctx, duration)
	views, tooFew := reportViews(f.oracle.Groups(), duration)
	fmt.Print("\n", views, f.summary(time.Since(began)))
	return f.violations() == 0, errors.Join(err, tooFew, requireHits(f.writers.nodes), requireCopies(f.writers.nodes))
}

func (f *topologyFleet) start(ctx context.Context) error {
	option := f.option()
	option.DisableRetry, option.DisableCache = true, true
	outsider, err := rueidis.NewClient(option)
	if err != nil {
		return err
	}
	f.writers = &writers{oracle: f.oracle, redis: outsider}
	if err := f.writers.restock(ctx); err != nil {
		return err
	}
	f.bystanders.redis = outsider
	if err := f.bystanders.plant(ctx); err != nil {
		return err
	}
	for id, bound := range topologyBounds {
		options := nearcache.Options{Redis: f.option(), Prefixes: []string{keySpace}, MaxStaleness: bound, RemoteTimeout: 2 * remoteTimeout}
		switch d := f.deployment.(type) {
		case replicasDeployment:
			options.FollowReplicas, options.Redis = true, d.optionOf(id)
		case clusterDeployment:
			options.FollowReplicas = id%2 == 1
		}
		if id == replicaReader {
			options.Redis.ReadNodeSelector = rueidis.PreferReplicaNodeSelector()
		} else if f.tracking == nearcache.RequireKeyTracking {
			options.Tracking, options.FollowReplicas = f.tracking, false
		}
		client, err := nearcache.Open(ctx, options)
		if err != nil {
			return err
		}
		config := nodeConfig{ID: id, Bound: bound, Tracking: options.Tracking, Overwrites: readersOverwrite(f.seed)}
		n := &topologyNode{node: &node{nodeConfig: config, client: client}, followsReplicas: options.FollowReplicas}
		f.nodes = append(f.nodes, n)
		for _, c := range []class{plain, mirrored} {
			items := nearcache.Config[*item]{TTL: longLife}
			config.configure(&items, c)
			typed, err := nearcache.New(client, items)
			if err != nil {
				return err
			}
			n.caches[c] = config.asRead(typed)
		}
		if !n.typedOnly() {
			if n.goRedis, err = n.attach(f.goRedis()); err != nil {
				return err
			}
		}
		if err := n.openViews(ctx, topologyClasses); err != nil {
			return err
		}
		f.writers.nodes = append(f.writers.nodes, n.node)
	}
	return nil
}

func (f *topologyFleet) close() (err error) {
	for _, n := range f.nodes {
		err = errors.Join(err, n.close())
	}
	if f.writers != nil {
		f.writers.redis.Close()
	}
	return errors.Join(err, f.Close())
}

// run reads and writes while faults follow each other, and compares everything at times.
func (f *topologyFleet) run(ctx context.Context, duration time.Duration) error {
	ends := time.Now().Add(duration)
	reading, stopReading := context.WithCancel(ctx)
	writing, stopWriting := context.WithCancel(ctx)
	defer stopReading()
	defer stopWriting()
	var readers, writers sync.WaitGroup
	for _, n := range f.nodes {
		for stream := range uint64(5) {
			readers.Go(func() { f.read(reading, n, stream) })
		}
		readers.Go(func() { n.readViews(reading, f.seed, courtOf(f.oracle, n.node)) })
		writers.Go(func() {
			f.write(writing, uint64(n.ID), 10*time.Millisecond, func(ctx context.Context, pick *picker) { f.byNode(ctx, n, pick) })
		})
	}
	for i := range uint64(2) {
		writers.Go(func() { f.write(writing, 100+i, 4*time.Millisecond, f.byOutsider) })
	}
	writers.Go(func() { f.write(writing, 111, hashPause, f.writers.writeHash) })
	writers.Go(func() {
		// No value expires: moving a key extends its TTL by the time that the move takes.
		f.write(writing, 110, mirroredPause, func(ctx context.Context, pick *picker) { f.writers.writeMirrored(ctx, pick, 0) })
	})
	var err error
	for audited, last := time.Now(), false; err == nil && ctx.Err() == nil && !last; {
		time.Sleep(time.Duration(f.pick.rng.Int64N(int64(2 * time.Second))))
		err = f.harm(ctx)
		last = time.Now().After(ends)
		if err == nil && (time.Since(audited) > roundLength || last) {
			err = f.audit(ctx)
			audited = time.Now()
		}
	}
	stopWriting()
	rig.MustEnd("writers", writers.Wait)
	stopReading()
	rig.MustEnd("readers", readers.Wait)
	return errors.Join(err, ctx.Err())
}

// harm does one fault and heals it. Every fault comes before any comes again.
func (f *topologyFleet) harm(ctx context.Context) error {
	all := f.faults()
	least := slices.MinFunc(all, func(a, b topologyFault) int { return f.counts[a.kind] - f.counts[b.kind] })
	all = slices.DeleteFunc(all, func(t topologyFault) bool { return f.counts[t.kind] > f.counts[least.kind] })
	chosen := all[f.pick.rng.IntN(len(all))]
	f.counts[chosen.kind]++
	f.journal.note("%s", chosen.kind)
	ctx, cancel := context.WithTimeout(ctx, 4*rig.Patience)
	defer cancel()
	err := chosen.do(ctx, f)
	if err == nil {
		err = f.calm(ctx)
	}
	f.journal.note("%s is over", chosen.kind)
	if err == nil {
		err = f.awaitL1(ctx)
	}
	if err != nil {
		return fmt.Errorf("chaos: %s: %w", chosen.kind, err)
	}
	return nil
}

// l1Limit is how long L1 may stay off after a fault. A node needs about 3 s to leave a stalled replica.
const l1Limit = 10 * time.Second

// awaitL1 waits until each node with FollowReplicas serves from L1 again. Health does not tell, because a tracking
// connection can be live without advancing the watermark.
func (f *topologyFleet) awaitL1(ctx context.Context) error {
	deadline := time.Now().Add(l1Limit)
	for _, n := range f.nodes {
		for n.followsReplicas && !n.servesFromL1(ctx) {
			if time.Now().After(deadline) {
				return fmt.Errorf("L1 of node %d is still off after %v: %+v", n.ID, l1Limit, n.client.Stats().Links)
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
	return nil
}

// servesFromL1 reports whether every primary's watermark is within the bound, and L1 answers for a hot key.
func (n *topologyNode) servesFromL1(ctx context.Context) bool {
	if worst := n.client.Stats().Link; !worst.Live || worst.Staleness > n.Bound {
		return false
	}
	return slices.ContainsFunc(keyNames[plain.first():][:sampledKeys], func(name string) bool {
		read, err := n.caches[plain].GetItem(ctx, name)
		return err == nil && read.Source == nearcache.FromL1
	})
}

func (f *topologyFleet) read(ctx context.Context, n *topologyNode, stream uint64) {
	pick := newPicker(f.seed, uint64(n.ID)<<8|stream)
	usual, looser := f.oracle.Reader(n.ID, oracle.Default, n.Bound), f.oracle.Reader(n.ID, oracle.Looser, 2*n.Bound)
	for ctx.Err() == nil {
		switch {
		case stream == 0:
			f.looked.Add(1)
			if n.client.Stats().Link.Follows != "" {
				f.followed.Add(1)
			}
			n.readMany(ctx, plain, pick, usual, nil)
		case stream == 1:
			key := pick.hot(plain)
			began := oracle.Now()
			value, err := n.caches[plain].Get(ctx, keyNames[key], nearcache.MaxStaleness(2*n.Bound))
			n.testify(looser, key, value, err, began, oracle.Now())
		case stream == 2 && !n.typedOnly():
			for range 64 {
				n.readByGoRedis(ctx, pick, usual)
				n.readHash(ctx, pick, usual)
			}
		default:
			for range 128 {
				key := pick.hot(plain)
				began := oracle.Now()
				value, err := n.caches[plain].Get(ctx, keyNames[key])
				n.testify(usual, key, value, err, began, oracle.Now())
			}
		}
		time.Sleep(burstPause)
	}
}

// write writes at a pace until ctx ends. It returns once no write is under way.
func (f *topologyFleet) write(ctx context.Context, stream uint64, pause time.Duration, write func(context.Context, *picker)) {
	pick := newPicker(f.seed, 1<<32|stream)
	for ctx.Err() == nil {
		f.writers.gate.RLock()
		within, cancel := context.WithTimeout(context.WithoutCancel(ctx), rig.WriteTimeout)
		write(within, pick)
		cancel()
		f.writers.gate.RUnlock()
		time.Sleep(time.Duration(pick.rng.Int64N(2 * int64(pause))))
	}
}

func (f *topologyFleet) byNode(ctx context.Context, n *topologyNode, pick *picker) {
	if pick.rng.IntN(3) == 0 && !n.typedOnly() {
		for _, write := range f.writers.begin(n.ID, oracle.Change{}, pick.any(commanded)) {
			f.writers.end(write, n.writeByGoRedis(ctx, pick, write.Key(), write.Version(), 0))
		}
		return
	}
	for _, write := range f.writers.begin(n.ID, oracle.Change{}, pick.any(plain)) {
		f.writers.end(write, n.caches[plain].Set(ctx, keyNames[write.Key()], &item{Key: write.Key(), Version: write.Version()}))
	}
}

func (f *topologyFleet) byOutsider(ctx context.Context, pick *picker) {
	if pick.rng.IntN(16) == 0 { // a deleted value must not come back
		for _, write := range f.writers.begin(oracle.Outside, oracle.Change{Absent: true}, pick.any(plain)) {
			f.writers.end(write, f.writers.redis.Do(ctx, f.writers.redis.B().Del().Key(fullNames[write.Key()]).Build()).Error())
		}
		return
	}
	for _, write := range f.writers.begin(oracle.Outside, oracle.Change{}, pick.any(topologyClasses[pick.rng.IntN(len(topologyClasses))])) {
		value := string(rig.Encode(write.Key(), write.Version()))
		f.writers.end(write, f.writers.redis.Do(ctx, f.writers.redis.B().Set().Key(fullNames[write.Key()]).Value(value).Build()).Error())
	}
}

// losslessly does something to a primary while nobody writes and its replica has all that it has.
func (f *topologyFleet) losslessly(ctx context.Context, primary *redistest.Server, do func() error) error {
	f.writers.gate.Lock()
	defer f.writers.gate.Unlock()
	if err := rig.AwaitReplicated(ctx, primary); err != nil {
		return err
	}
	return do()
}

// audit compares what every node returns to fresh reads with what was written, while nobody writes and nothing is under way.
func (f *topologyFleet) audit(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 4*rig.Patience)
	defer cancel()
	f.writers.gate.Lock()
	defer f.writers.gate.Unlock()
	began := oracle.Now()
	if err := f.killEverywhere(ctx, ""); err != nil {
		return err
	}
	f.oracle.Settle(began)
	failures := make([]error, len(f.nodes))
	var all sync.WaitGroup
	for i, n := range f.nodes {
		all.Go(func() { failures[i] = n.audit(ctx, f.oracle) })
	}
	all.Wait()
	return errors.Join(errors.Join(failures...), f.bystanders.check(ctx))
}

// audit has fresh reads answer for every key, and reads the views after a fence.
func (n *topologyNode) audit(ctx context.Context, o *oracle.Oracle) error {
	w := o.Reader(n.ID, oracle.Fresh, 0)
	var judging sync.Mutex // one goroutine at a time may use the witness
	if err := rig.Together(classCounts[plain], func(key int) error {
		for {
			began := oracle.Now()
			value, err := n.caches[plain].Get(ctx, keyNames[key], nearcache.Fresh())
			ended := oracle.Now()
			if err == nil || errors.Is(err, nearcache.ErrNotFound) {
				judging.Lock()
				defer judging.Unlock()
				n.testify(w, key, value, err, began, ended)
				return nil
			}
			if ctx.Err() != nil {
				return fmt.Errorf("chaos: audit of node %d: %q: %w", n.ID, fullNames[key], err)
			}
			time.Sleep(10 * time.Millisecond) // the connections have just been cut
		}
	}); err != nil {
		return err
	}
	if !n.typedOnly() {
		if err := n.auditByGoRedis(ctx, w); err != nil {
			return err
		}
	}
	fenced, err := n.fence(ctx)
	if err != nil {
		return err
	}
	return n.auditViews(ctx, fencedJury(o, n.node, fenced))
}

// killEverywhere is rig.KillClients on all servers.
func (f *topologyFleet) killEverywhere(ctx context.Context, flag string) error {
	for _, s := range f.servers() {
		if err := rig.KillClients(ctx, s, flag); err != nil {
			return err
		}
	}
	return nil
}

func (f *topologyFleet) violations() (n uint64) {
	for _, count := range f.oracle.Counts().Violations {
		n += count
	}
	return n + f.lostInvalidations + f.bystanders.harmed.Load()
}

func (f *topologyFleet) summary(took time.Duration) string {
	counts, groups := f.oracle.Counts(), f.oracle.Groups()
	var failed uint64
	for _, n := range f.nodes {
		failed += n.failedReads.Load()
	}
	var b strings.Builder
	fmt.Fprintf(&b, "\nreads checked  %d in %v, %d undecided, %d failed, %s from L1\n", counts.Reads, took.Round(time.Second), counts.Undecided, failed, localShare(groups, f.seed))
	w := f.writers
	fmt.Fprintf(&b, "writes         %d acknowledged, %d refused, %d unknown\nfaults\n", w.acknowledged.Load(), w.refused.Load(), w.unknown.Load())
	for _, fault := range f.faults() {
		fmt.Fprintf(&b, "  %-34s %d\n", fault.kind, f.counts[fault.kind])
	}
	if n := f.followed.Load(); n > 0 {
		fmt.Fprintf(&b, "replicas       followed in %d of %d looks\n", n, f.looked.Load())
	}
	fmt.Fprintln(&b, "staleness")
	b.WriteString(stalenessTable(groups))
	fmt.Fprintf(&b, "violations     %d\n", f.violations())
	for _, rule := range oracle.Rules() {
		fmt.Fprintf(&b, "  %-20v %d\n", rule, counts.Violations[rule])
	}
	fmt.Fprintf(&b, "  %-20v %d\n", "lost invalidation", f.lostInvalidations)
	b.WriteString(f.bystanders.summary())
	faults := 0
	for _, n := range f.counts {
		faults += n
	}
	fmt.Fprintln(&b, "\n"+result(counts.Reads, uint64(faults), f.violations(), groups, f.seed))
	return b.String()
}

// Faults of every deployment.
func commonFaults() []topologyFault {
	return []topologyFault{
		{"links killed", func(ctx context.Context, f *topologyFleet) error { return f.killEverywhere(ctx, "t") }},
		{"all clients killed", func(ctx context.Context, f *topologyFleet) error { return f.killEverywhere(ctx, "") }},
		{"server stopped for a while", func(_ context.Context, f *topologyFleet) error {
			s := f.servers()[f.pick.rng.IntN(len(f.servers()))]
			if err := s.Pause(); err != nil {
				return err
			}
			time.Sleep(time.Duration(100+f.pick.rng.IntN(700)) * time.Millisecond)
			return s.Resume()
		}},
	}
}

// A clusterDeployment is a Redis Cluster.
type clusterDeployment struct{ *redistest.Cluster }

func (d clusterDeployment) option() rueidis.ClientOption {
	return rueidis.ClientOption{InitAddress: d.Addresses(), ReadBufferEachConn: 64 << 10, WriteBufferEachConn: 64 << 10}
}

func (d clusterDeployment) servers() []*redistest.Server { return d.Nodes() }

func (d clusterDeployment) calm(ctx context.Context) error { return d.AwaitStable(ctx) }

// primary returns a random one, and its replica.
func (d clusterDeployment) primary(ctx context.Context, rng *rand.Rand) (primary, replica *redistest.Server, err error) {
	primaries, err := d.Primaries(ctx)
	if err != nil {
		return nil, nil, err
	}
	primary = primaries[rng.IntN(len(primaries))]
	replica, err = d.ReplicaOf(ctx, primary)
	return primary, replica, err
}

// slots moves the slots of some keys, with what do does to each.
func (d clusterDeployment) slots(ctx context.Context, f *topologyFleet, keys int, do func(slot int, from, to *redistest.Server) error) error {
	primaries, err := d.Primaries(ctx)
	if err != nil {
		return err
	}
	for i := range keys {
		slot, err := d.Slot(ctx, fullNames[f.pick.hot([]class{plain, mirrored}[i%2])])
		if err != nil {
			return err
		}
		from, err := d.Owner(ctx, slot)
		if err != nil {
			return err
		}
		to := primaries[f.pick.rng.IntN(len(primaries))]
		if to == from {
			continue
		}
		if err := do(slot, from, to); err != nil {
			return err
		}
	}
	return nil
}

// atomicMigration falls back on ASK for a server that has nothing else. The summary then says so.
func (d clusterDeployment) atomicMigration() topologyFault {
	kind, migrate := "slots moved atomically", d.MigrateSlotAtomically
	if !d.Nodes()[0].Version().MigratesAtomically() {
		kind, migrate = "no atomic migration: moved by ASK", d.MigrateSlot
	}
	return topologyFault{kind, func(ctx context.Context, f *topologyFleet) error {
		return d.slots(ctx, f, 10, func(slot int, _, to *redistest.Server) error { return migrate(ctx, slot, to) })
	}}
}

func (d clusterDeployment) faults() []topologyFault {
	return append(append(commonFaults(), d.atomicMigration()),
		topologyFault{"slots moved with their keys", func(ctx context.Context, f *topologyFleet) error {
			return d.slots(ctx, f, 20, func(slot int, _, to *redistest.Server) error { return d.MigrateSlot(ctx, slot, to) })
		}},
		topologyFault{"slots that take their time to move", func(ctx context.Context, f *topologyFleet) error {
			return d.slots(ctx, f, 3, func(slot int, from, to *redistest.Server) error {
				if _, err := d.BeginMigration(ctx, slot, to); err != nil {
					return err
				}
				time.Sleep(300 * time.Millisecond)
				if err := d.MigrateKeys(ctx, slot, from, to); err != nil {
					return err
				}
				time.Sleep(300 * time.Millisecond)
				// What was written meanwhile is at the new owner already.
				return d.EndMigration(ctx, slot, to)
			})
		}},
		topologyFault{"slots moved without their keys", func(ctx context.Context, f *topologyFleet) error {
			if err := f.bystanders.check(ctx); err != nil {
				return err
			}
			loss := f.oracle.BeginLoss()
			err := d.slots(ctx, f, 5, func(slot int, from, to *redistest.Server) error {
				if err := d.StealSlot(ctx, slot, to); err != nil {
					return err
				}
				// Redis 7.0 drops the keys of a slot that it has lost without telling its replicas, who would bring them back.
				return errors.Join(from.Command(ctx, "DEBUG", "CHANGE-REPL-ID").Error(), from.Command(ctx, "CLIENT", "KILL", "TYPE", "REPLICA").Error())
			})
			if err == nil {
				err = d.AwaitStable(ctx)
			}
			loss.End(false)
			return errors.Join(err, f.writers.restock(ctx), f.bystanders.plant(ctx))
		}},
		topologyFault{"failover", func(ctx context.Context, f *topologyFleet) error {
			primary, replica, err := d.primary(ctx, f.pick.rng)
			if err != nil {
				return err
			}
			return f.losslessly(ctx, primary, func() error { return d.Failover(ctx, replica, "") })
		}},
		topologyFault{"primary killed", func(ctx context.Context, f *topologyFleet) error {
			primary, replica, err := d.primary(ctx, f.pick.rng)
			if err != nil {
				return err
			}
			if err := f.losslessly(ctx, primary, func() error { primary.Kill(); return nil }); err != nil {
				return err
			}
			if err := d.AwaitPromotion(ctx, replica); err != nil {
				return err
			}
			return primary.Restart(ctx)
		}},
		topologyFault{"primary killed, writes lost", d.killLosingWrites},
		topologyFault{"node joins and leaves", func(ctx context.Context, f *topologyFleet) error {
			added, err := d.AddPrimary(ctx)
			if err != nil {
				return err
			}
			home := make(map[int]*redistest.Server)
			if err := d.slots(ctx, f, 10, func(slot int, from, _ *redistest.Server) error {
				if from == added {
					return nil // it was moved a moment ago
				}
				home[slot] = from
				if len(home) == 1 { // no node tracks the target yet, and new keys of the slot are created there
					if _, err := d.BeginMigration(ctx, slot, added); err != nil {
						return err
					}
					time.Sleep(time.Second)
				}
				return d.MigrateSlot(ctx, slot, added)
			}); err != nil {
				return err
			}
			time.Sleep(time.Second)
			for slot, s := range home {
				if err := d.MigrateSlot(ctx, slot, s); err != nil {
					return err
				}
			}
			if err := d.AwaitStable(ctx); err != nil {
				return err
			}
			return d.Remove(ctx, added)
		}},
	)
}

// A sentinelDeployment is a primary with a replica, and sentinels.
type sentinelDeployment struct{ *redistest.Sentinel }

func (d sentinelDeployment) option() rueidis.ClientOption {
	option := rueidis.ClientOption{InitAddress: d.Addresses(), ReadBufferEachConn: 64 << 10, WriteBufferEachConn: 64 << 10}
	option.Sentinel.MasterSet = redistest.SentinelMaster
	option.Sentinel.TopologyRefreshInterval = time.Second
	return option
}

func (d sentinelDeployment) servers() []*redistest.Server { return d.Servers }

func (d sentinelDeployment) calm(ctx context.Context) error { return d.AwaitStable(ctx) }

func (d sentinelDeployment) faults() []topologyFault {
	return append(commonFaults(),
		topologyFault{"failover", func(ctx context.Context, f *topologyFleet) error {
			primary, err := d.Primary(ctx)
			if err != nil {
				return err
			}
			// Until the old one is a replica, two would take writes.
			return f.losslessly(ctx, primary, func() error { return errors.Join(d.Failover(ctx), d.AwaitStable(ctx)) })
		}},
		topologyFault{"primary killed", func(ctx context.Context, f *topologyFleet) error {
			primary, err := d.Primary(ctx)
			if err != nil {
				return err
			}
			if err := f.losslessly(ctx, primary, func() error { primary.Kill(); return nil }); err != nil {
				return err
			}
			if err := d.AwaitPrimaryOtherThan(ctx, primary); err != nil {
				return err
			}
			// It comes back as a primary that does not know, until the sentinels tell it.
			return f.whileNobodyWrites(func() error { return errors.Join(primary.Restart(ctx), d.AwaitStable(ctx)) })
		}},
		topologyFault{"failover, writes lost", d.failOverLosingWrites},
		topologyFault{"primary killed, writes lost", d.killLosingWrites},
		topologyFault{"sentinels stopped for a while", func(_ context.Context, _ *topologyFleet) (err error) {
			for _, s := range d.Sentinels {
				err = errors.Join(err, s.Pause())
			}
			time.Sleep(time.Second)
			for _, s := range d.Sentinels {
				err = errors.Join(err, s.Resume())
			}
			return err
		}},
	)
}

func (f *topologyFleet) whileNobodyWrites(do func() error) error {
	f.writers.gate.Lock()
	defer f.writers.gate.Unlock()
	return do()
}
