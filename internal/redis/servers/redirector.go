package servers

import (
	"context"
	"fmt"
	"slices"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/topology"
)

// Redirector implements send.Router.
func (p *Pool) Redirector() rueidis.Client {
	if p.primaries == nil {
		return nil
	}
	return p.Client
}

// setRedirector sets the client that finds a key's server by itself. Call it before the first command.
func (p *Pool) setRedirector(redis rueidis.Client) {
	p.Client = redis
	p.unowned.Send.SetRedis(redis)
}

// newRedirector makes the redirector: a rueidis client for the whole deployment, which finds a key's server by itself.
// It gets the commands whose owner the routing lacks or has wrong.
func (p *primaries) newRedirector() (rueidis.Client, error) {
	var reachable []string
	for s := range p.ready {
		if p.source.Kind() == topology.Name {
			return s.pinned.Client(), nil
		}
		reachable = append(reachable, s.Node.Address)
	}
	option := p.source.RedirectorOption(reachable)
	if p.source.Kind() == topology.Cluster {
		option = topology.CheckingDials(option, func(ctx context.Context, address string) error {
			if p.tracks(address) {
				return nil
			}
			return p.checkMember(ctx, address)
		})
	}
	redis, err := conn.NewClient(option)
	if err != nil {
		return nil, fmt.Errorf("nearcache: cannot connect to Redis at %q: %w",
			option.InitAddress, p.pool.Secrets.Redact(err))
	}
	if p.source.Kind() == topology.Cluster {
		return redis, nil // no retry on READONLY is needed: a demoted cluster node replies MOVED
	}
	return conn.Retrying(redis, p.pool.RemoteTimeout), nil
}

// tracks reports whether a live tracking connection has verified the node at an address.
func (p *primaries) tracks(address string) bool {
	return slices.ContainsFunc(p.pool.All(), func(s *Server) bool { return s.Node.Address == address && s.Pushes() })
}

// checkMember returns an error unless an address still leads to a node of the cluster.
func (p *primaries) checkMember(ctx context.Context, address string) error {
	return topology.CheckMember(ctx, p.pool.topologyOptions(), address, *p.members.Load())
}
