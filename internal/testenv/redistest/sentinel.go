package redistest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// SentinelMaster is the name by which the sentinels of a [Sentinel] know their primary.
const SentinelMaster = "nearcache"

// SentinelConfig says what to start. The zero SentinelConfig is a primary with one replica, watched by three sentinels of which two must
// agree.
type SentinelConfig struct {
	// Replicas is how many replicas the primary has. Default 1.
	Replicas int

	// Server is the configuration of every data server.
	Server Config
	// DetectsFailures makes the sentinels take an unresponsive server for down after 2 s. Default: after 30 s, which a
	// busy machine does not reach.
	DetectsFailures bool
}

// A Sentinel is a primary with replicas and the sentinels that watch them.
type Sentinel struct {
	Servers   []*Server // the first began as the primary
	Sentinels []*Server
}

// sentinels is how many watch, and quorum how many of them must agree.
const (
	sentinels = 3
	quorum    = 2
)

// RunSentinel starts everything and returns when every sentinel knows the others and the replicas. The caller closes it. Errors are those
// of [Run].
func RunSentinel(ctx context.Context, config SentinelConfig) (*Sentinel, error) {
	s := new(Sentinel)
	if err := s.form(ctx, config); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *Sentinel) form(ctx context.Context, config SentinelConfig) error {
	primary, err := Run(ctx, config.Server)
	if err != nil {
		return err
	}
	s.Servers = append(s.Servers, primary)
	for range cmp.Or(config.Replicas, 1) {
		replica, err := RunReplica(ctx, primary, config.Server)
		if err != nil {
			return err
		}
		s.Servers = append(s.Servers, replica)
	}
	downAfter := steadyTimeout
	if config.DetectsFailures {
		downAfter = failureTimeout
	}
	for range sentinels {
		watcher, err := Run(ctx, Config{Binary: config.Server.Binary, watches: primary, downAfter: downAfter})
		if err != nil {
			return err
		}
		s.Sentinels = append(s.Sentinels, watcher)
	}
	return s.AwaitStable(ctx)
}

// RunWatcher starts one more sentinel of a primary. Settings are further lines of its configuration file. The caller closes it.
func RunWatcher(ctx context.Context, primary *Server, settings ...string) (*Server, error) {
	return Run(ctx, Config{Binary: primary.config.Binary, Settings: settings, watches: primary, downAfter: steadyTimeout})
}

// AwaitStable waits until every sentinel that runs knows the other sentinels and a replica of the primary for each other server that runs.
func (s *Sentinel) AwaitStable(ctx context.Context) error {
	return awaitTrue(ctx, "the sentinels know each other and all replicas", func() error {
		for _, watcher := range running(s.Sentinels) {
			state, err := watcher.Command(ctx, "SENTINEL", "MASTER", SentinelMaster).AsStrMap()
			if err != nil {
				return err
			}
			if state["num-other-sentinels"] != strconv.Itoa(sentinels-1) || state["num-slaves"] != strconv.Itoa(len(s.Servers)-1) || state["flags"] != "master" {
				return fmt.Errorf("sentinel %s: %v", watcher.Addr(), state)
			}
			replicas, err := watcher.Command(ctx, "SENTINEL", "REPLICAS", SentinelMaster).ToArray()
			if err != nil {
				return err
			}
			for _, message := range replicas {
				replica, err := message.AsStrMap()
				if err != nil {
					return err
				}
				if replica["flags"] != "slave" || replica["master-link-status"] != "ok" || replica["master-port"] != state["port"] {
					return fmt.Errorf("sentinel %s: replica %v", watcher.Addr(), replica)
				}
			}
		}
		return nil
	})
}

// Addresses returns the addresses of the sentinels, for a client's InitAddress.
func (s *Sentinel) Addresses() []string {
	return lists.Map(s.Sentinels, (*Server).Addr)
}

// Primary returns the server that a sentinel names.
func (s *Sentinel) Primary(ctx context.Context) (*Server, error) {
	var errs []error
	for _, watcher := range running(s.Sentinels) {
		address, err := watcher.names(ctx)
		errs = append(errs, err)
		for _, server := range s.Servers {
			if server.Addr() == address {
				return server, nil
			}
		}
	}
	return nil, errors.Join(append(errs, errors.New("redistest: no sentinel names a server of this deployment"))...)
}

// names returns the address of the primary that a sentinel names.
func (s *Server) names(ctx context.Context) (string, error) {
	address, err := s.Command(ctx, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", SentinelMaster).AsStrSlice()
	if err != nil || len(address) != 2 {
		return "", fmt.Errorf("redistest: sentinel %s: %q: %w", s.Addr(), address, err)
	}
	return net.JoinHostPort(address[0], address[1]), nil
}

// Failover has the sentinels promote a replica of a primary that is in order, and returns when all of them name it.
func (s *Sentinel) Failover(ctx context.Context) error {
	old, err := s.Primary(ctx)
	if err != nil {
		return err
	}
	// A sentinel that has just been through a failover refuses the next for a while.
	err = awaitTrue(ctx, "a sentinel begins a failover", func() error {
		return s.Sentinels[0].Command(ctx, "SENTINEL", "FAILOVER", SentinelMaster).Error()
	})
	if err != nil {
		return err
	}
	return s.AwaitPrimaryOtherThan(ctx, old)
}

// AwaitPrimaryOtherThan waits until every sentinel that runs names another primary than old.
func (s *Sentinel) AwaitPrimaryOtherThan(ctx context.Context, old *Server) error {
	return awaitTrue(ctx, "the sentinels name another primary", func() error {
		for _, watcher := range running(s.Sentinels) {
			address, err := watcher.names(ctx)
			if err != nil {
				return err
			}
			if address == old.Addr() {
				return fmt.Errorf("sentinel %s names %q", watcher.Addr(), address)
			}
		}
		return nil
	})
}

// Close kills everything and removes what it kept.
func (s *Sentinel) Close() error {
	return closeAll(slices.Concat(s.Sentinels, s.Servers))
}
