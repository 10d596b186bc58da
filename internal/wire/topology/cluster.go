package topology

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/tracking"
)

// NewCluster returns a Source that discovers the primaries by asking the nodes of a Redis Cluster.
func NewCluster(options Options) Source { return &cluster{Options: options} }

type cluster struct {
	Options
	quick bool // the last Discover succeeded, and a node has answered within Options.Timeout
}

func (*cluster) Kind() Kind { return Cluster }
func (*cluster) Close()     {}

// RedirectorOption implements Source. It adds the configured addresses to the reachable ones, because only those still
// lead to the cluster after all its nodes have moved.
func (c *cluster) RedirectorOption(reachable []string) rueidis.ClientOption {
	option := withoutReplicas(c.Redis)
	option.InitAddress = distinct(reachable, c.Redis.InitAddress)
	return option
}

// Discover implements Source, with a new connection for each query. If the cluster has answered quickly before, an
// unresponsive node is skipped after Options.Timeout. Otherwise each node gets Dialer.Timeout, because all handshakes
// may be slow.
func (c *cluster) Discover(ctx context.Context, known []tracking.Node) (tracking.Topology, error) {
	timeout, began := c.Timeout, time.Now()
	if !c.quick {
		timeout = max(timeout, c.Redis.Dialer.Timeout)
	}
	view, err := c.discover(ctx, known, timeout)
	c.quick = err == nil && (c.quick || time.Since(began) < c.Timeout)
	return view, err
}

// discover asks nodes until one reports slots with owners. The answer must name a known node, because the address may
// now belong to another cluster. An unknown cluster is accepted only at a configured address, and only if no known node
// answers.
//
// discover asks one node first, and twice as many after each failure, so n unresponsive nodes cost log n timeouts. If
// no node is known yet, it asks all configured addresses at once.
func (c *cluster) discover(ctx context.Context, known []tracking.Node, timeout time.Duration) (tracking.Topology, error) {
	var failures []error
	var recreated tracking.Topology
	addresses, width := distinct(lists.Map(known, func(node tracking.Node) string { return node.Address }), c.Redis.InitAddress), 1
	if len(known) == 0 {
		width = len(addresses)
	}
	wanted := func(view tracking.Topology) bool {
		return len(view.Slots) > 0 && (len(known) == 0 || sameCluster(view, known))
	}
	for ; len(addresses) > 0; width *= 2 {
		asked := addresses[:min(width, len(addresses))]
		addresses = addresses[len(asked):]
		views, errs := c.askAll(ctx, asked, timeout, wanted)
		for i, view := range views {
			switch {
			case errs[i] != nil:
				failures = append(failures, errs[i])
			case wanted(view):
				return view, nil
			case len(view.Slots) == 0:
			case !slices.Contains(c.Redis.InitAddress, asked[i]):
				failures = append(failures, errStranger(asked[i]))
			case recreated.Slots == nil:
				recreated = view
			}
		}
		if ctx.Err() != nil {
			return tracking.Topology{}, errors.Join(append(failures, background.Cause(ctx))...)
		}
	}
	if recreated.Slots != nil {
		return recreated, nil
	}
	if len(failures) == 0 {
		return tracking.Topology{}, fmt.Errorf("no node of the cluster at %q owns slots: assign them first, with redis-cli --cluster create or fix", c.Redis.InitAddress)
	}
	return tracking.Topology{}, errors.Join(failures...)
}

// askAll asks the addresses at once. The first wanted answer cancels the other queries.
func (c *cluster) askAll(ctx context.Context, addresses []string, timeout time.Duration, wanted func(tracking.Topology) bool) ([]tracking.Topology, []error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	views, errs := make([]tracking.Topology, len(addresses)), make([]error, len(addresses))
	var asking sync.WaitGroup
	for i, address := range addresses {
		asking.Go(func() {
			if views[i], errs[i] = c.askTopology(ctx, address); errs[i] == nil && wanted(views[i]) {
				cancel()
			}
		})
	}
	asking.Wait()
	return views, errs
}

// distinct joins two lists of addresses, and drops the empty and the repeated ones.
func distinct(first, second []string) []string {
	seen := map[string]bool{"": true}
	return slices.DeleteFunc(slices.Concat(first, second), func(address string) bool {
		repeated := seen[address]
		seen[address] = true
		return repeated
	})
}

// NewSingle returns a Source that takes the first address for a single server, and sends no query.
func NewSingle(options Options) Source {
	return &oneAddress{cluster: cluster{Options: options}, kind: Name}
}

// oneAddress is the Source for one address. While its kind is Unknown, it asks whether that is a cluster node.
type oneAddress struct {
	cluster
	kind Kind
}

func (a *oneAddress) Kind() Kind { return a.kind }

func (a *oneAddress) Discover(ctx context.Context, known []tracking.Node) (tracking.Topology, error) {
	if a.kind != Name {
		view, err := a.cluster.Discover(ctx, known)
		switch {
		case err == nil:
			a.kind = Cluster
			return view, nil
		case a.kind == Cluster || !isSingleServer(err):
			return tracking.Topology{}, err
		}
		a.kind = Name
	}
	return single(a.Redis.InitAddress[0], NamedReplicas(a.Redis)), nil
}

// isSingleServer reports whether a failed query shows that the server is not a cluster node. A server without RESP3
// also counts, because it can be used only as a single server.
func isSingleServer(err error) bool {
	if failure, ok := errors.AsType[*tracking.LinkError](err); ok && failure.Step == dial.StepSlots {
		return reply.IsRefusal(err) && !errors.Is(err, dial.ErrSlotsHidden)
	}
	return errors.Is(err, tracking.ErrNoTracking)
}
