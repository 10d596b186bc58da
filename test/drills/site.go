package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/ports"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// nodeUser is the ACL user of the clients, unless they use the default user.
const nodeUser = "node"

// The topologies of drills.
const (
	single    = "single"
	named     = "name"
	clustered = "cluster"
	watched   = "sentinel"
	ringed    = "ring"
)

// settings are what a seed varies from drill to drill.
type settings struct {
	TLS      bool
	User     string // empty for the default user
	Rights   string // of User
	Password string
	KeyForm  string // a format for the number of a key
}

func settingsOf(seed uint64, e *drillEvent) settings {
	stream := fnv.New64a()
	_, _ = stream.Write([]byte(e.name))
	rng := rand.New(rand.NewPCG(seed, stream.Sum64()))
	oneOf := func(choices ...string) string { return choices[rng.IntN(len(choices))] }
	s := settings{
		TLS: rng.IntN(3) == 0, User: oneOf("", nodeUser), Rights: "+@all",
		Password: oneOf("", "k7Qp2-x9Zr", "redis", "user", "default", "password"), KeyForm: oneOf("%d", "{%d}", "{}:%d", "a}%d"),
	}
	if e.tokens || e.rights != "" {
		s.User = nodeUser
	}
	if e.overload != nil || e.quota != nil {
		s.TLS = false // instances are other processes, which lack the authority
	}
	if e.rights != "" {
		s.Rights = e.rights
	}
	if s.User != "" && s.Password == "" {
		s.Password = "secret"
	}
	return s
}

func (s settings) String() string {
	return fmt.Sprintf("TLS %v, user %q, password %q, keys like %q", s.TLS, s.User, s.Password, fmt.Sprintf(s.KeyForm, 1))
}

// A site is the servers of one drill, and the network that leads to them.
type site struct {
	settings
	topology string
	config   redistest.Config // of each server with data
	trust    *tls.Config      // nil without TLS
	entry    *ports.Port      // its address stands for a DNS name, which leads to name's primary
	name     *rig.Name        // with Sentinel it leads to a sentinel
	cluster  *redistest.Cluster
	sentinel *redistest.Sentinel
	tokens   *tokenService // nil if the password is fixed

	outdated atomic.Pointer[redistest.Server] // if set, entry still leads here

	lag, handshake atomic.Int64 // how much longer each write and each dial take
	bandwidth      atomic.Int64 // of each connection towards Redis, in bytes a second; 0 is unlimited

	mu       sync.Mutex
	started  []*redistest.Server          // all, sentinels included
	routes   map[string]*redistest.Server // by address; no other address is ever dialed
	members  []*redistest.Server          // the servers with data that clients are configured with
	departed []*redistest.Server          // those that clients must leave
}

// openSite starts the servers. The caller closes the site, also after an error.
func openSite(ctx context.Context, topology string, e *drillEvent, chosen settings) (s *site, err error) {
	s = &site{settings: chosen, topology: topology, name: new(rig.Name), routes: map[string]*redistest.Server{}}
	s.config = redistest.Config{Password: s.Password, Persistent: e.persistent, Settings: []string{"appendfsync no", "lua-time-limit 100"}}
	if s.User != "" {
		s.config.Users = []string{fmt.Sprintf("%s on >%s ~* &* %s", s.User, s.Password, s.Rights)}
	}
	if e.tokens {
		s.tokens = new(tokenService)
		s.tokens.Set(s.Password)
	}
	if s.TLS {
		authority, err := redistest.NewAuthority()
		if err != nil {
			return s, err
		}
		s.config.TLS = &redistest.TLSConfig{Authority: authority}
		// Handshakes must be cheap, because all clients reconnect at once.
		s.trust = &tls.Config{
			RootCAs: authority.Pool(), ServerName: rig.Loopback, CurvePreferences: []tls.CurveID{tls.X25519}, ClientSessionCache: tls.NewLRUClientSessionCache(0),
		}
	}
	if s.entry, err = ports.Reserve(0); err != nil {
		return s, err
	}
	switch topology {
	case clustered:
		config := redistest.ClusterConfig{Server: s.config, DetectsFailures: e.detectsFailures, Replicas: -1}
		if e.replicas {
			config.Replicas = 1
		}
		if s.cluster, err = redistest.RunCluster(ctx, config); err == nil {
			s.join(s.cluster.Nodes()...)
		}
	case watched:
		if s.sentinel, err = redistest.RunSentinel(ctx, redistest.SentinelConfig{Server: s.config, DetectsFailures: e.detectsFailures}); err == nil {
			s.join(s.sentinel.Servers...)
			s.adopt(s.sentinel.Sentinels...)
			s.name.Assign(s.sentinel.Sentinels[0], nil)
		}
	default:
		err = s.startAlone(ctx)
	}
	return s, err
}

// startAlone starts the servers that neither a cluster nor sentinels manage.
func (s *site) startAlone(ctx context.Context) error {
	primary, err := redistest.Run(ctx, s.config)
	if err != nil {
		return err
	}
	s.join(primary)
	s.name.Assign(primary, nil)
	switch s.topology {
	case named:
		replica, err := redistest.RunReplica(ctx, primary, s.config)
		if err != nil {
			return err
		}
		s.join(replica)
		s.name.Assign(primary, replica)
	case ringed:
		for i := range 3 {
			server, err := redistest.Run(ctx, s.config)
			if err != nil {
				return err
			}
			if i < 2 {
				s.join(server)
			} else {
				s.adopt(server) // a spare
			}
		}
	}
	return nil
}

// adopt makes servers reachable, and closes them with the site.
func (s *site) adopt(servers ...*redistest.Server) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, server := range servers {
		if !slices.Contains(s.started, server) {
			s.started = append(s.started, server)
		}
		s.routes[server.Addr()], s.routes[server.TLSAddr()] = server, server
	}
}

func (s *site) join(servers ...*redistest.Server) {
	s.adopt(servers...)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.members = append(s.members, servers...)
}

func (s *site) depart(server *redistest.Server) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.members = lists.Filter(s.members, func(other *redistest.Server) bool { return other != server })
	s.departed = append(s.departed, server)
}

// reroute gives an address to another server.
func (s *site) reroute(address string, to *redistest.Server) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.routes[address] = to
}

// route returns where an address leads, or nil.
func (s *site) route(address string) *redistest.Server {
	if address == s.entry.Addr() {
		server, _ := s.name.Servers()
		return cmp.Or(s.outdated.Load(), server)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.routes[address]
}

func (s *site) servers() []*redistest.Server {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.members)
}

// addresses returns what a client that starts now is configured with.
func (s *site) addresses() []string {
	if s.topology == named || s.topology == watched {
		return []string{s.entry.Addr()}
	}
	return lists.Map(s.servers(), (*redistest.Server).Addr)
}

// shards returns the addresses of a ring by their names, which do not depend on ports.
func (s *site) shards() map[string]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	shards := map[string]string{}
	for _, server := range s.members {
		shards[fmt.Sprint("shard", slices.Index(s.started, server))] = server.Addr()
	}
	return shards
}

// primary returns the server that events befall. In a cluster it has the topic of the sharded bus.
func (s *site) primary(ctx context.Context) (*redistest.Server, error) {
	switch s.topology {
	case clustered:
		slot, err := s.cluster.Slot(ctx, shardedChannel)
		if err != nil {
			return nil, err
		}
		return s.cluster.Owner(ctx, slot)
	case watched:
		return s.sentinel.Primary(ctx)
	}
	primary, _ := s.name.Servers()
	return primary, nil
}

// everywhere sends a command to all servers with data.
func (s *site) everywhere(ctx context.Context, command ...string) error {
	return rig.Everywhere(ctx, s.servers(), command...)
}

func (s *site) close() error {
	if s.entry != nil {
		s.entry.Release()
	}
	err := errors.Join(lists.Map(s.started, (*redistest.Server).Close)...)
	if s.cluster != nil {
		err = errors.Join(err, s.cluster.Close())
	}
	return err
}
