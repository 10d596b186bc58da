// Package topology discovers which Redis servers are primaries, and which slots they own. It knows nothing of L1.
package topology

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/tracking"
)

// A Source knows the primaries of one deployment. One goroutine at a time may call it.
type Source interface {
	// Discover returns the owners of the slots. Outside a cluster, one primary owns all slots. A cluster is asked at
	// the known nodes first.
	Discover(ctx context.Context, known []tracking.Node) (tracking.Topology, error)
	// RedirectorOption configures a client that finds a key's server by itself, given the addresses of reachable
	// primaries.
	RedirectorOption(reachable []string) rueidis.ClientOption
	Kind() Kind
	Close()
}

// New returns the Source for the configured deployment: Sentinel, a cluster, or one address of unknown kind.
func New(options Options) Source {
	switch {
	case options.Redis.Sentinel.MasterSet != "":
		return NewSentinel(options)
	case len(options.Redis.InitAddress) > 1:
		return NewCluster(options)
	}
	return &oneAddress{cluster: cluster{Options: options}}
}

// Options configure a Source.
type Options struct {
	Redis    rueidis.ClientOption
	Timeout  time.Duration // of one query
	Replicas bool          // sentinels are asked for the replicas too
	Changed  func()        // called when the primary may have changed, with Sentinel; must not block

	// Bus means that the client needs no tracking. RESP3 and the permissions for CLUSTER SLOTS and SENTINEL MASTER are
	// then optional, as they are for rueidis.
	Bus bool
}

// A Kind is a kind of deployment.
type Kind int

// The kinds.
const (
	Unknown  Kind = iota // one address that has not answered yet
	Name                 // one server behind a name, which may later lead to another server
	Cluster              // the keys are divided into slots
	Sentinel             // sentinels name the primary
)

// RefreshInterval is how often to call Discover while nothing happens.
func (k Kind) RefreshInterval() time.Duration {
	if k == Sentinel {
		return time.Second // a replaced primary may not know it, so its tracking connection shows nothing
	}
	return 10 * time.Second // tracking connections report changes sooner
}

// ServerOption returns the option for connections to one server.
func ServerOption(option rueidis.ClientOption, address string) rueidis.ClientOption {
	option.InitAddress, option.Sentinel, option.ForceSingleClient = []string{address}, rueidis.SentinelOption{}, true
	return withoutReplicas(option)
}

// withoutReplicas removes the replica settings from an option. rueidis would otherwise read replicas without knowing
// their lag.
func withoutReplicas(option rueidis.ClientOption) rueidis.ClientOption {
	option.ReadNodeSelector, option.EnableReplicaAZInfo, option.Standalone = nil, false, rueidis.StandaloneOption{}
	return option
}

// NamedReplicas returns the replicas that the option names for a single server.
func NamedReplicas(option rueidis.ClientOption) []tracking.Node {
	return lists.Map(option.Standalone.ReplicaAddress, func(address string) tracking.Node { return tracking.Node{Address: address} })
}

// Primaries returns the nodes that own slots and whose addresses are known.
func Primaries(view tracking.Topology) (primaries []tracking.Node) {
	for _, r := range view.Slots {
		if r.Primary.Address != "" && !slices.Contains(primaries, r.Primary) {
			primaries = append(primaries, r.Primary)
		}
	}
	return primaries
}

// CompareAddress orders nodes by address.
func CompareAddress(a, b tracking.Node) int { return strings.Compare(a.Address, b.Address) }

func single(address string, replicas []tracking.Node) tracking.Topology {
	return tracking.Topology{Slots: []tracking.SlotRange{{Last: tracking.Slots - 1, Primary: tracking.Node{Address: address}, Replicas: replicas}}}
}
