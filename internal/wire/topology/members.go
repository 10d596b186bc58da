package topology

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/conn"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/tracking"
)

// Nodes returns the primaries and replicas of a topology, each once.
func Nodes(view tracking.Topology) (nodes []tracking.Node) {
	seen := make(map[tracking.Node]bool)
	for _, r := range view.Slots {
		for _, node := range append([]tracking.Node{r.Primary}, r.Replicas...) {
			if !seen[node] {
				seen[node], nodes = true, append(nodes, node)
			}
		}
	}
	return nodes
}

// sameCluster reports whether a topology includes one of the known nodes. A cluster has no identity but the random IDs
// of its nodes.
func sameCluster(view tracking.Topology, known []tracking.Node) bool {
	return slices.ContainsFunc(Nodes(view), func(node tracking.Node) bool {
		return slices.ContainsFunc(known, func(other tracking.Node) bool { return other.ID == node.ID })
	})
}

func errStranger(address string) error {
	return fmt.Errorf("the server at %s is no longer a node of this cluster: %w", address, conn.ErrWrongServer)
}

// CheckMember returns an error unless an address leads to the cluster of the known nodes. Another deployment may have
// got the address of a node that has failed or was removed. CheckMember ignores refused credentials, because the
// caller's own connection gets the same error.
func CheckMember(ctx context.Context, options Options, address string, known []tracking.Node) error {
	view, err := options.askTopology(ctx, address)
	failure, _ := errors.AsType[*tracking.LinkError](err)
	switch {
	case err == nil && sameCluster(view, known), errors.Is(err, tracking.ErrCredentials):
		return nil
	case err == nil, failure != nil && failure.Step == dial.StepSlots && reply.IsRefusal(err):
		return errStranger(address)
	}
	return err
}

// CheckingDials returns an option whose connections must pass a check of their address. Without the check, rueidis's
// cluster client trusts any server at an address that it has ever seen, even one of another cluster.
//
// After a redirection that names only a port, rueidis would dial the local machine. Nodes that redirect in this way
// share a host, so CheckingDials uses the host of the first configured address.
func CheckingDials(option rueidis.ClientOption, check func(ctx context.Context, address string) error) rueidis.ClientOption {
	base, first := option, option.InitAddress[0] // copied now, because ShuffleInit reorders the addresses later
	option.DialFn = nil
	option.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, secure *tls.Config) (net.Conn, error) {
		if host, port := cutPort(address); host == "" && port != address {
			host, _ = cutPort(first)
			address = net.JoinHostPort(host, port)
		}
		raw, err := dialFor(ctx, base, address, dialer, secure)
		if err != nil {
			return nil, err
		}
		// Check after the dial. Otherwise another server could take the address between the check and the dial.
		if err := check(ctx, address); err != nil {
			_ = raw.Close()
			return nil, &dial.Error{Cause: err}
		}
		return raw, nil
	}
	return option
}

// dialFor makes the connection that rueidis has asked a DialCtxFn for.
func dialFor(
	ctx context.Context, option rueidis.ClientOption, address string, dialer *net.Dialer, secure *tls.Config,
) (net.Conn, error) {
	option.InitAddress, option.Dialer, option.TLSConfig = []string{address}, *dialer, secure
	return dial.Connect(ctx, option)
}
