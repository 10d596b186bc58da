package servers

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/tracking"
)

// OpenLater is for Options.StartWithoutRedis, after Open has failed. The client goes on without Redis and looks for it in the background. Until Redis is there
// nobody owns the keys, so reads go to the loader and nothing is kept.
func (p *Pool) OpenLater(ctx context.Context, cause error) error {
	if err := p.Close(ctx); err != nil && ctx.Err() == nil {
		return errors.Join(cause, err)
	}
	p.routing.Store(new(routing)) // the servers of the failed attempt are closed, and may have been those of a cluster
	var source topologySource
	switch {
	case p.Redis.Sentinel.MasterSet != "":
		source = newSentinels(p)
	case len(p.Redis.InitAddress) > 1:
		source = clusterSource{p}
	default:
		source = &unknownSource{clusterSource: clusterSource{p}}
	}
	all := p.newPrimaries(source)
	all.late = true
	option := p.optionFor(p.Redis.InitAddress[0])
	option.DialFn = nil
	option.DialCtxFn = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
		return nil, &conn.DialError{Cause: fmt.Errorf("nearcache: Redis has not been available yet: %w", p.unowned.Status().LastError)}
	}
	_ = p.unowned.failed(cause)
	away, _ := rueidis.NewClient(option) // it fails to connect, and is a client all the same
	p.Client = conn.Retrying(away, p.RemoteTimeout)
	p.unowned.Redis = p.Client
	p.Warn(ctx, "nearcache: Redis is unavailable, and every read goes to its loader; will try again", cause)
	p.Background.Start(all.run)
	return nil
}

// arrive is called once there is a server. It gives connections to the client that finds the server of a key by itself.
func (p *primaries) arrive(ctx context.Context) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.ready) == 0 {
		return
	}
	redis, err := p.finder()
	if err != nil {
		p.pool.Warn(ctx, "nearcache: Redis is available, but some connections cannot be made; will try again", err)
		return
	}
	p.pool.Client.(*conn.Client).Replace(redis) //nolint:forcetypeassert // see OpenLater
	p.late = false
	p.route()
}

// proveLate is prove for a server that was away when the client was opened. If the server announces nothing, the link is ended, as Open does.
func (s *Server) proveLate(ctx context.Context) error {
	err := s.prove(ctx)
	if err == nil {
		return nil
	}
	if l := s.link(); l != nil {
		_ = l.Close(ctx)
	}
	return s.failed(err)
}

// An unknownSource is for one address that has not answered yet. The address may be that of a server on its own, or of a node of a cluster.
type unknownSource struct {
	clusterSource
	found topologyKind
}

func (s *unknownSource) kind() topologyKind { return s.found }

func (s *unknownSource) ask(ctx context.Context, p *primaries) (tracking.Topology, error) {
	if s.found != kindName {
		view, err := s.clusterSource.ask(ctx, p)
		failure, _ := errors.AsType[*tracking.LinkError](err)
		_, refused := errors.AsType[*rueidis.RedisError](err)
		switch {
		case err == nil:
			s.found = kindCluster
			return view, nil
		case s.found == kindCluster || !refused || failure == nil || failure.Step != "CLUSTER SLOTS":
			return tracking.Topology{}, err
		}
		s.found = kindName // it has said that it is in no cluster
	}
	if err := s.pool.replicasUnnamed(); err != nil {
		return tracking.Topology{}, err
	}
	all := tracking.SlotRange{Last: tracking.Slots - 1, Primary: tracking.Node{Address: s.pool.Redis.InitAddress[0]}, Replicas: s.pool.namedReplicas()}
	return tracking.Topology{Slots: []tracking.SlotRange{all}}, nil
}
