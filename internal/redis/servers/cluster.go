package servers

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/tracking"
)

// connectCluster opens a link to every primary of a Redis Cluster.
func (p *Pool) connectCluster(ctx context.Context) error {
	if p.Redis.ForceSingleClient {
		return NewWrongOption("Redis.ForceSingleClient", true, "must be false for a node of a cluster, which owns a part of the keys only")
	}
	return p.connectPrimaries(ctx, clusterSource{p})
}

// A clusterSource asks the nodes of a Redis Cluster.
type clusterSource struct{ pool *Pool }

func (s clusterSource) option(reached []string) rueidis.ClientOption {
	option := withoutReplicas(s.pool.Redis)
	option.InitAddress = reached
	return option
}

func (clusterSource) kind() topologyKind { return kindCluster }

func (clusterSource) close() {}

// ask asks one node after the other, those with a live link first, until one knows slots with owners.
func (s clusterSource) ask(ctx context.Context, p *primaries) (tracking.Topology, error) {
	var addresses []string
	add := func(address string) {
		if address != "" && !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
	}
	for node, s := range p.servers {
		if s.Shard.Live() {
			add(node.Address)
		}
	}
	for _, r := range p.view.Slots {
		add(r.Primary.Address)
		for _, replica := range r.Replicas {
			add(replica.Address)
		}
	}
	for _, address := range s.pool.Redis.InitAddress {
		add(address)
	}
	var failures []error
	for _, address := range addresses {
		attempt, cancel := context.WithTimeout(ctx, s.pool.RemoteTimeout)
		view, err := tracking.AskTopology(attempt, s.pool.optionFor(address))
		cancel()
		switch {
		case err != nil:
			failures = append(failures, err)
		case len(view.Slots) > 0:
			return view, nil
		}
		if ctx.Err() != nil {
			return tracking.Topology{}, errors.Join(append(failures, context.Cause(ctx))...)
		}
	}
	if len(failures) == 0 {
		failures = append(failures, fmt.Errorf("no node of the cluster at %q owns slots: assign them first, with redis-cli --cluster create or fix", s.pool.Redis.InitAddress))
	}
	return tracking.Topology{}, errors.Join(failures...)
}
