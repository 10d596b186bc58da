package redistest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// ClusterSlots is the number of slots of every cluster.
const ClusterSlots = 16384

// ClusterConfig says what cluster to start. The zero ClusterConfig is three primaries with a replica each.
type ClusterConfig struct {
	// Replicas is how many each primary has. Default 1; negative for none.
	Replicas int
	// DetectsFailures makes the nodes take an unresponsive node for down after 2 s, and lets a shard fail over several
	// times in a row. Default: after 30 s, which a busy machine does not reach.
	DetectsFailures bool
	// Server is the configuration of every node.
	Server Config
}

// primaries is the number of primaries, which share the slots evenly.
const primaries = 3

// A Cluster is a set of servers that share the slots.
type Cluster struct {
	detectsFailures bool
	config          Config

	mu    sync.Mutex
	nodes []*Server
}

// clusterTimeout bounds each wait for servers to agree. Gossip takes seconds on a loaded machine.
const clusterTimeout = 2 * time.Minute

// RunCluster starts a cluster and returns when all of its nodes agree on it. The caller closes it. Errors are those of [Run].
func RunCluster(ctx context.Context, config ClusterConfig) (*Cluster, error) {
	config.Server.cluster = true
	c := &Cluster{detectsFailures: config.DetectsFailures, config: config.Server}
	if err := c.form(ctx, max(cmp.Or(config.Replicas, 1), 0)); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// RunLoneNode starts a cluster whose only node owns all slots. The caller closes it.
func RunLoneNode(ctx context.Context) (*Server, error) {
	c := &Cluster{config: Config{cluster: true}}
	s, err := c.start(ctx)
	if err != nil {
		return nil, err
	}
	if err = s.addSlots(ctx, 0, ClusterSlots-1); err == nil {
		err = c.settle(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return s, nil
}

func (c *Cluster) form(ctx context.Context, replicas int) error {
	for range primaries * (1 + replicas) {
		if _, err := c.start(ctx); err != nil {
			return err
		}
	}
	for i, s := range c.nodes {
		// Distinct from the beginning, so that no two nodes have to settle it.
		if err := s.tell(ctx, "CLUSTER", "SET-CONFIG-EPOCH", strconv.Itoa(i+1)); err != nil {
			return err
		}
		if i < primaries {
			if err := s.addSlots(ctx, i*ClusterSlots/primaries, (i+1)*ClusterSlots/primaries-1); err != nil {
				return err
			}
		}
	}
	if err := c.meet(ctx); err != nil {
		return err
	}
	for i, s := range c.nodes[primaries:] {
		if err := s.tell(ctx, "CLUSTER", "REPLICATE", c.nodes[i%primaries].id); err != nil {
			return err
		}
	}
	return c.settle(ctx)
}

// settle waits until new nodes are part of a stable cluster. They start with the short timeout, which also makes them gossip often.
func (c *Cluster) settle(ctx context.Context) error {
	if err := c.AwaitStable(ctx); err != nil || c.detectsFailures {
		return err
	}
	for _, s := range running(c.Nodes()) {
		if err := s.tell(ctx, "CONFIG", "SET", "cluster-node-timeout", strconv.FormatInt(steadyTimeout.Milliseconds(), 10)); err != nil {
			return err
		}
	}
	return nil
}

// start runs one more node, which knows no other.
func (c *Cluster) start(ctx context.Context) (*Server, error) {
	s, err := Run(ctx, c.config)
	if err != nil {
		return nil, err
	}
	if s.id, err = s.Command(ctx, "CLUSTER", "MYID").ToString(); err != nil {
		return nil, errors.Join(fmt.Errorf("redistest: CLUSTER MYID: %w", err), s.Close())
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes = append(c.nodes, s)
	return s, nil
}

func (s *Server) addSlots(ctx context.Context, first, last int) error {
	command := []string{"CLUSTER", "ADDSLOTS"} // ADDSLOTSRANGE is from Redis 7.0 on
	for slot := first; slot <= last; slot++ {
		command = append(command, strconv.Itoa(slot))
	}
	return s.tell(ctx, command...)
}

// tell runs a command whose answer says nothing but that it succeeded.
func (s *Server) tell(ctx context.Context, command ...string) error {
	if err := s.Command(ctx, command...).Error(); err != nil {
		return fmt.Errorf("redistest: %s on %s: %w", strings.Join(command[:min(3, len(command))], " "), s.Addr(), err)
	}
	return nil
}

// meet introduces every node to every other, which is faster than waiting for gossip, and returns when all know all.
func (c *Cluster) meet(ctx context.Context) error {
	nodes := c.Nodes()
	for _, s := range nodes {
		for _, other := range nodes {
			if s == other {
				continue
			}
			if err := s.tell(ctx, "CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(other.port)); err != nil {
				return err
			}
		}
	}
	return c.await(ctx, "every node knows every other", func(s *Server, view ClusterView) error {
		for _, other := range c.Nodes() {
			if node, ok := view.node(other.id); !ok || node.has("handshake") || node.has("noaddr") {
				return fmt.Errorf("%s does not know %s", s.Addr(), other.Addr())
			}
		}
		return nil
	})
}

// AddPrimary starts a node that has no slots, and returns when all others know it and it knows who owns what.
func (c *Cluster) AddPrimary(ctx context.Context) (*Server, error) {
	s, err := c.start(ctx)
	if err != nil {
		return nil, err
	}
	if err := c.meet(ctx); err != nil {
		return nil, err
	}
	return s, c.settle(ctx)
}

// Remove makes all others forget a node, which must have no slots, and ends it.
func (c *Cluster) Remove(ctx context.Context, s *Server) error {
	c.mu.Lock()
	c.nodes = slices.DeleteFunc(c.nodes, func(other *Server) bool { return other == s })
	c.mu.Unlock()
	if err := s.Close(); err != nil {
		return err
	}
	for _, other := range running(c.Nodes()) {
		if err := other.tell(ctx, "CLUSTER", "FORGET", s.id); err != nil {
			return err
		}
	}
	return nil
}

// Close kills all nodes and removes what they kept.
func (c *Cluster) Close() error {
	return closeAll(c.Nodes())
}

func closeAll(servers []*Server) error {
	return errors.Join(lists.Map(servers, (*Server).Close)...)
}

// running returns the servers that have not been killed.
func running(servers []*Server) []*Server { return lists.Filter(servers, (*Server).running) }

// Nodes returns all nodes, those that are killed included.
func (c *Cluster) Nodes() []*Server {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.nodes)
}

// ID returns the node ID of s.
func (c *Cluster) ID(s *Server) string { return s.id }

// Addresses returns the addresses of all nodes, for a client's InitAddress.
func (c *Cluster) Addresses() []string {
	return lists.Map(c.Nodes(), (*Server).Addr)
}

// Owner returns the primary of a slot, as a node that answers sees it.
func (c *Cluster) Owner(ctx context.Context, slot int) (*Server, error) {
	owners, err := c.serversOf(ctx, func(node ClusterNode) bool { return node.owns(slot) })
	if err == nil && len(owners) == 0 {
		err = fmt.Errorf("redistest: nobody owns slot %d", slot)
	}
	if err != nil {
		return nil, err
	}
	return owners[0], nil
}

// serversOf returns the servers that match in the view of the first node that answers.
func (c *Cluster) serversOf(ctx context.Context, match func(ClusterNode) bool) ([]*Server, error) {
	var errs []error
	for _, s := range running(c.Nodes()) {
		view, err := s.ClusterView(ctx)
		if err == nil {
			return lists.Filter(c.Nodes(), func(other *Server) bool {
				node, ok := view.node(other.id)
				return ok && match(node)
			}), nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

// Primaries returns the nodes that own slots, as a node that answers sees it.
func (c *Cluster) Primaries(ctx context.Context) ([]*Server, error) {
	return c.serversOf(ctx, func(node ClusterNode) bool { return len(node.Slots) > 0 })
}

// ReplicaOf returns a replica of primary that is running.
func (c *Cluster) ReplicaOf(ctx context.Context, primary *Server) (*Server, error) {
	replicas, err := c.serversOf(ctx, func(node ClusterNode) bool { return node.Primary == primary.id })
	if replicas = running(replicas); err == nil && len(replicas) == 0 {
		err = fmt.Errorf("redistest: %s has no replica", primary.Addr())
	}
	if err != nil {
		return nil, err
	}
	return replicas[0], nil
}

// Slot returns the slot of a key.
func (c *Cluster) Slot(ctx context.Context, key string) (int, error) {
	for _, s := range running(c.Nodes()) {
		if slot, err := s.Command(ctx, "CLUSTER", "KEYSLOT", key).AsInt64(); err == nil {
			return int(slot), nil
		}
	}
	return 0, errors.New("redistest: no node of the cluster answers")
}

// Failover promotes a replica and returns when it is a primary. How is how the replica goes about it: "" asks its primary, "FORCE" does not,
// "TAKEOVER" asks nobody.
func (c *Cluster) Failover(ctx context.Context, replica *Server, how string) error {
	command := []string{"CLUSTER", "FAILOVER"}
	if how != "" {
		command = append(command, how)
	}
	if err := replica.tell(ctx, command...); err != nil {
		return err
	}
	return c.AwaitPromotion(ctx, replica)
}

// AwaitPromotion waits until a replica owns slots, in its own view.
func (c *Cluster) AwaitPromotion(ctx context.Context, replica *Server) error {
	return replica.awaitSelf(ctx, "a replica is promoted", func(self ClusterNode) bool { return len(self.Slots) > 0 })
}

// awaitSelf waits until a node's own line of CLUSTER NODES satisfies a condition.
func (s *Server) awaitSelf(ctx context.Context, what string, condition func(self ClusterNode) bool) error {
	return awaitTrue(ctx, what, func() error {
		view, err := s.ClusterView(ctx)
		if self, _ := view.node(s.id); err == nil && !condition(self) {
			err = fmt.Errorf("%s sees itself as %+v", s.Addr(), self)
		}
		return err
	})
}

// MigrateSlot moves a slot with the keys in it, as redis-cli does it: clients are redirected key by key while it goes on.
func (c *Cluster) MigrateSlot(ctx context.Context, slot int, to *Server) error {
	from, err := c.BeginMigration(ctx, slot, to)
	if err != nil || from == to {
		return err
	}
	if err := c.MigrateKeys(ctx, slot, from, to); err != nil {
		return err
	}
	return c.EndMigration(ctx, slot, to)
}

// BeginMigration opens a slot for [Cluster.MigrateKeys] and [Cluster.EndMigration], and returns its present owner.
func (c *Cluster) BeginMigration(ctx context.Context, slot int, to *Server) (from *Server, err error) {
	from, err = c.Owner(ctx, slot)
	if err != nil || from == to {
		return from, err
	}
	number := strconv.Itoa(slot)
	if err := to.tell(ctx, "CLUSTER", "SETSLOT", number, "IMPORTING", from.id); err != nil {
		return nil, err
	}
	return from, from.tell(ctx, "CLUSTER", "SETSLOT", number, "MIGRATING", to.id)
}

// MigrateKeys moves the keys that are in the slot.
func (c *Cluster) MigrateKeys(ctx context.Context, slot int, from, to *Server) error {
	for {
		keys, err := from.Command(ctx, "CLUSTER", "GETKEYSINSLOT", strconv.Itoa(slot), "100").AsStrSlice()
		if err != nil {
			return fmt.Errorf("redistest: CLUSTER GETKEYSINSLOT: %w", err)
		}
		if len(keys) == 0 {
			return nil
		}
		command := []string{"MIGRATE", "127.0.0.1", strconv.Itoa(to.port), "", "0", "5000", "AUTH2", AdminUser, AdminPassword, "KEYS"}
		if err := from.tell(ctx, append(command, keys...)...); err != nil {
			return err
		}
	}
}

// EndMigration gives the slot to its new owner, and returns when all nodes that run know. The new owner has to be told first: should it fail,
// the slot still has the old one.
func (c *Cluster) EndMigration(ctx context.Context, slot int, to *Server) error {
	others := slices.DeleteFunc(c.Nodes(), func(s *Server) bool { return s == to })
	for _, s := range append([]*Server{to}, others...) {
		refused := s.tell(ctx, "CLUSTER", "SETSLOT", strconv.Itoa(slot), "NODE", to.id)
		if refused == nil {
			continue
		}
		view, err := s.ClusterView(ctx)
		if err != nil {
			continue // it is down, and learns when it is back
		}
		// Replicas refuse, and a primary whose last slot has gone becomes one at any moment.
		if self, ok := view.node(s.id); ok && !self.has("slave") {
			return refused
		}
	}
	return nil
}

// StealSlot gives a slot to another node and leaves the keys in it behind, which the old owner drops when it learns of it. It returns
// when it has.
func (c *Cluster) StealSlot(ctx context.Context, slot int, to *Server) error {
	from, err := c.Owner(ctx, slot)
	if err != nil || from == to {
		return err
	}
	number := strconv.Itoa(slot)
	// Importing first, because only then the node claims the slot with an epoch that wins.
	if err := to.tell(ctx, "CLUSTER", "SETSLOT", number, "IMPORTING", from.id); err != nil {
		return err
	}
	if err := to.tell(ctx, "CLUSTER", "SETSLOT", number, "NODE", to.id); err != nil {
		return err
	}
	return from.awaitSelf(ctx, "the old owner learns that it has lost the slot", func(self ClusterNode) bool { return !self.owns(slot) })
}

// AwaitStable waits until all nodes that run find the cluster in order and agree on who owns what, and every replica follows its primary.
func (c *Cluster) AwaitStable(ctx context.Context) error {
	var agreed string
	return c.await(ctx, "all nodes agree that the cluster is in order", func(s *Server, view ClusterView) error {
		if s == running(c.Nodes())[0] {
			agreed = view.owners()
		}
		if owners := view.owners(); owners != agreed {
			return fmt.Errorf("%s sees other owners: %s and not %s", s.Addr(), owners, agreed)
		}
		info, err := s.Command(ctx, "CLUSTER", "INFO").ToString()
		if err != nil {
			return err
		}
		if state := InfoField(info, "cluster_state"); state != "ok" {
			return fmt.Errorf("%s finds the cluster in state %s", s.Addr(), state)
		}
		if self, _ := view.node(s.id); !self.has("slave") {
			return nil
		}
		return s.inSync(ctx)
	})
}

// await waits until every node that runs satisfies the condition.
func (c *Cluster) await(ctx context.Context, what string, condition func(*Server, ClusterView) error) error {
	return awaitTrue(ctx, what, func() error {
		for _, s := range running(c.Nodes()) {
			view, err := s.ClusterView(ctx)
			if err != nil {
				return err
			}
			if err := condition(s, view); err != nil {
				return err
			}
		}
		return nil
	})
}

// awaitTrue polls a condition that no event announces.
func awaitTrue(ctx context.Context, what string, condition func() error) error {
	ctx, cancel := context.WithTimeout(ctx, clusterTimeout)
	defer cancel()
	for {
		err := condition()
		if err == nil {
			return nil
		}
		if background.Pause(ctx, 50*time.Millisecond) != nil {
			return fmt.Errorf("redistest: not in time: %s: %w: %w", what, context.Cause(ctx), err)
		}
	}
}
