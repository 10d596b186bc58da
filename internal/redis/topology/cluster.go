package topology

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/tracking"
)

// NewCluster returns a source that asks the nodes of a Redis Cluster.
func NewCluster(options Options) Source { return &cluster{Options: options} }

type cluster struct {
	Options
	quick bool // the last Discover succeeded, and a node has answered within Options.Timeout
}

func (*cluster) Kind() Kind { return Cluster }
func (*cluster) Close()     {}

func (c *cluster) RedirectorOption(reachable []string) rueidis.ClientOption {
	option := withoutReplicas(c.Redis)
	option.InitAddress = reachable
	return option
}

// Discover opens a connection for each query. While nodes answer quickly, a silent one is skipped after Options.Timeout. Otherwise each
// has Dialer.Timeout, because all handshakes may be slow.
func (c *cluster) Discover(ctx context.Context, known []tracking.Node) (tracking.Topology, error) {
	timeout, began := c.Timeout, time.Now()
	if !c.quick {
		timeout = max(timeout, c.Redis.Dialer.Timeout)
	}
	discover := c.discover
	if len(known) == 0 && len(c.Redis.InitAddress) > 1 {
		discover = c.discoverFirst
	}
	view, err := discover(ctx, known, timeout)
	c.quick = err == nil && (c.quick || time.Since(began) < c.Timeout)
	return view, err
}

// discoverFirst asks all configured addresses at once, so that a silent one does not delay the start.
func (c *cluster) discoverFirst(ctx context.Context, _ []tracking.Node, timeout time.Duration) (tracking.Topology, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	views, failures := make([]tracking.Topology, len(c.Redis.InitAddress)), make([]error, len(c.Redis.InitAddress))
	var asking sync.WaitGroup
	for i, address := range c.Redis.InitAddress {
		one := cluster{Options: c.Options}
		one.Redis.InitAddress = []string{address}
		asking.Go(func() {
			if views[i], failures[i] = one.discover(ctx, nil, timeout); failures[i] == nil {
				cancel()
			}
		})
	}
	asking.Wait()
	if i := slices.Index(failures, nil); i >= 0 {
		return views[i], nil
	}
	return tracking.Topology{}, errors.Join(failures...)
}

// discover asks one node after the other, until one knows slots with owners. The answer must name a known node, because another cluster
// may have got the address. Only a configured address can lead to another cluster, and only if no known node answers.
func (c *cluster) discover(ctx context.Context, known []tracking.Node, timeout time.Duration) (tracking.Topology, error) {
	var failures []error
	var recreated tracking.Topology
	asked := map[string]bool{"": true}
	for _, address := range slices.Concat(lists.Map(known, func(node tracking.Node) string { return node.Address }), c.Redis.InitAddress) {
		if asked[address] {
			continue
		}
		asked[address] = true
		attempt, cancel := context.WithTimeout(ctx, timeout)
		view, err := c.askTopology(attempt, address)
		cancel()
		switch {
		case err != nil:
			failures = append(failures, err)
		case len(view.Slots) == 0:
		case len(known) == 0 || sameCluster(view, known):
			return view, nil
		case !slices.Contains(c.Redis.InitAddress, address):
			failures = append(failures, errStranger(address))
		case recreated.Slots == nil:
			recreated = view
		}
		if ctx.Err() != nil {
			return tracking.Topology{}, errors.Join(append(failures, context.Cause(ctx))...)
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

// NewUnknown returns a source for one address that has not answered yet. Its first reply decides between Name and Cluster.
func NewUnknown(options Options) Source { return &unknown{cluster: cluster{Options: options}} }

type unknown struct {
	cluster
	kind Kind
}

func (u *unknown) Kind() Kind { return u.kind }

func (u *unknown) Discover(ctx context.Context, known []tracking.Node) (tracking.Topology, error) {
	if u.kind != Name {
		view, err := u.cluster.Discover(ctx, known)
		failure, _ := errors.AsType[*tracking.LinkError](err)
		switch {
		case err == nil:
			u.kind = Cluster
			return view, nil
		case u.kind == Cluster || !reply.IsRefusal(err) || failure == nil || failure.Step != conn.StepSlots:
			return tracking.Topology{}, err
		}
		u.kind = Name // the server has said that it is in no cluster
	}
	return single(u.Redis.InitAddress[0], NamedReplicas(u.Redis)), nil
}
