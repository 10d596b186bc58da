package tracking

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/resp"
)

// A Topology is who owns which slots of a cluster, as one of its nodes sees it.
type Topology struct {
	Self  string      // the id of the node that was asked; empty in the answer of [AskTopology] to a user who may not know
	Slots []SlotRange // as the node lists them
}

// A SlotRange is consecutive slots with one owner.
type SlotRange struct {
	First, Last int // inclusive, from 0 to 16383
	Primary     Node
	Replicas    []Node
}

// A Node is a server of a cluster.
type Node struct {
	ID      string
	Address string // host:port, for a connection of the kind on which it was asked for: TLS or not
}

// Slots is how many slots a cluster has.
const Slots = 16384

// Equal reports whether two topologies say the same.
func (t Topology) Equal(other Topology) bool {
	return t.Self == other.Self && slices.EqualFunc(t.Slots, other.Slots, func(a, b SlotRange) bool {
		return a.First == b.First && a.Last == b.Last && a.Primary == b.Primary && slices.Equal(a.Replicas, b.Replicas)
	})
}

// AskTopology asks one server for the topology of its cluster, on a connection of its own. It uses the same fields of redis as
// [Open], and its errors are those of Open, but for the role: a replica knows the topology, too. If the server is no node of a
// cluster the error wraps [ErrNoTracking].
func AskTopology(ctx context.Context, redis rueidis.ClientOption) (Topology, error) {
	options := Options{Redis: redis}.withDefaults()
	if err := checkRedis(options.Redis); err != nil {
		return Topology{}, err
	}
	t := &Tracker{options: options}
	ctx, cancel := withTimeout(ctx, options.Redis.Dialer.Timeout, "Redis.Dialer.Timeout")
	defer cancel()
	l := &link{tracker: t, connection: new(connection), down: make(chan struct{})}
	settled := l.connection.connect(ctx, options.Redis, func(error) {})
	defer l.connection.discard()
	defer settled()
	if failure := l.connection.failure; failure != nil {
		return Topology{}, failure
	}
	if _, err := l.connection.do(ctx, "HELLO", "3"); err != nil {
		if failure := l.connection.failure; failure != nil {
			return Topology{}, failure
		}
		return Topology{}, l.helloTrouble(causeOf(ctx, err))
	}
	var topology Topology
	if err := l.put(ctx, l.slots(&topology)); err != nil {
		return Topology{}, l.handshakeTrouble(ctx, conn.StepSlots, err)
	}
	return topology, nil
}

// slots asks who owns the slots of the cluster.
func (l *link) slots(topology *Topology) question {
	const step = conn.StepSlots
	return question{step: step, command: []string{"CLUSTER", "SLOTS"}, judge: func(value any, err error) error {
		if err != nil {
			return l.clusterTrouble(step, "+cluster|slots", err)
		}
		slots, err := parseSlots(value, l.address())
		if err != nil {
			return l.noTracking(step, err, "connect to a node of the cluster itself")
		}
		*topology = Topology{Self: l.node, Slots: slots}
		return nil
	}}
}

// id asks for the id of the node.
func (l *link) id() question {
	q := l.idBy("MYID", func(value string) string { return value })
	q.fallback = func() question { return l.idBy("NODES", ownID) }
	return q
}

// idBy asks for the id with a subcommand of CLUSTER, in whose reply find finds it.
func (l *link) idBy(subcommand string, find func(value string) string) question {
	step := "CLUSTER " + subcommand
	return question{step: step, command: []string{"CLUSTER", subcommand}, judge: func(value any, err error) error {
		if err != nil {
			return l.clusterTrouble(step, "+cluster|myid or +cluster|nodes", err)
		}
		text, _ := value.(string)
		id := find(text)
		if id == "" {
			return l.noTracking(step, fmt.Errorf("the reply is not an id: %s", brief(value)), "connect to a node of the cluster itself")
		}
		if want := l.tracker.options.Node; want != "" && want != id {
			return l.trouble(step, fmt.Errorf("the node at this address is %s and not %s", id, want), "")
		}
		l.node = id
		return nil
	}}
}

// ownID returns the id of the node with the flag "myself" in a reply of CLUSTER NODES, or "".
func ownID(nodes string) string {
	for line := range strings.Lines(strings.TrimPrefix(nodes, "txt:")) { // RESP3 names the format of a verbatim string
		if fields := strings.Fields(line); len(fields) > 2 && slices.Contains(strings.Split(fields[2], ","), "myself") {
			return fields[0]
		}
	}
	return ""
}

func (l *link) clusterTrouble(step, right string, err error) error {
	if !reply.IsRefusal(err) {
		return err
	}
	if reply.IsDenied(err) {
		return l.noTracking(step, err, "grant the user "+right)
	}
	return l.noTracking(step, err, "connect to a node of a cluster")
}

// parseSlots reads the reply of CLUSTER SLOTS from the server at the address asked.
func parseSlots(value any, asked string) ([]SlotRange, error) {
	ranges, err := resp.ParseSlots(value, asked)
	slots := make([]SlotRange, len(ranges))
	for i, r := range ranges {
		slots[i] = SlotRange{First: r.First, Last: r.Last, Primary: Node(r.Primary)}
		for _, replica := range r.Replicas {
			slots[i].Replicas = append(slots[i].Replicas, Node(replica))
		}
	}
	return slots, err
}
