package topology

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"slices"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/wire/connector"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/internal/wire/resp"
	"github.com/go-nearcache/nearcache/internal/wire/secret"
	"github.com/go-nearcache/nearcache/tracking"
)

// askTopology asks the server at an address for the cluster's slots. With Options.Bus it does not use
// tracking.AskTopology, which requires RESP3, but returns the same kinds of errors.
func (o Options) askTopology(ctx context.Context, address string) (view tracking.Topology, _ error) {
	option := ServerOption(o.Redis, address)
	if !o.Bus {
		return tracking.AskTopology(ctx, option)
	}
	var secrets secret.Keeper
	secrets.Watch(&option)
	fail := func(step string, kind, err error, advice string) (tracking.Topology, error) {
		if reply.Is(err, reply.BadCredentials) {
			kind, advice = tracking.ErrCredentials, "correct the user name and the password"
		}
		return tracking.Topology{}, &tracking.LinkError{Address: address, Step: step, Kind: kind, Cause: secrets.Redact(cmp.Or(background.Cause(ctx), err)), Advice: advice}
	}
	client, disconnect, err := connect(ctx, option)
	if err != nil {
		return fail("connect", tracking.ErrLinkDown, err, dial.Remedy(err))
	}
	defer disconnect()
	answer, err := listSlots(ctx, client, option.TLSConfig != nil)
	switch {
	case reply.IsDenied(err):
		return fail(dial.StepSlots, tracking.ErrNoTracking, err, "grant the user +cluster|slots")
	case reply.IsRefusal(err):
		return fail(dial.StepSlots, tracking.ErrNoTracking, err, "connect to a node of a cluster")
	case err != nil:
		return fail(dial.StepSlots, tracking.ErrLinkDown, err, "")
	}
	ranges, err := resp.ParseSlots(answer, address)
	if err != nil {
		return fail(dial.StepSlots, tracking.ErrNoTracking, err, "connect to a node of the cluster itself")
	}
	node := func(n resp.Node) tracking.Node { return tracking.Node(n) }
	for _, r := range ranges {
		view.Slots = append(view.Slots, tracking.SlotRange{First: r.First, Last: r.Last, Primary: node(r.Primary), Replicas: lists.Map(r.Replicas, node)})
	}
	return view, nil
}

// connect returns a client for a few queries. The end of ctx closes its socket, so that nothing waits for an
// unresponsive server.
func connect(ctx context.Context, option rueidis.ClientOption) (_ rueidis.Client, disconnect func(), _ error) {
	ctx, cancel := context.WithCancel(ctx)
	base := option
	option.SelectDB, option.ClientSetInfo, option.RingScaleEachConn = 0, rueidis.DisableClientSetInfo, 3
	option.DialFn = nil
	option.DialCtxFn = func(_ context.Context, address string, dialer *net.Dialer, secure *tls.Config) (net.Conn, error) {
		raw, err := dialFor(ctx, base, address, dialer, secure)
		if err == nil {
			context.AfterFunc(ctx, func() { _ = raw.Close() })
		}
		return raw, err
	}
	client, err := connector.NewClient(option)
	if err != nil {
		cancel()
		return nil, nil, err
	}
	return client, func() { cancel(); client.Close() }, nil
}

// listSlots returns the reply to CLUSTER SLOTS. If a cluster node refuses that command, listSlots returns CLUSTER
// SHARDS in the same form. rueidis uses only CLUSTER SHARDS from server version 8, so an ACL may allow only that.
func listSlots(ctx context.Context, redis rueidis.Client, secure bool) (any, error) {
	answer, refusal := redis.Do(ctx, redis.B().ClusterSlots().Build()).ToAny()
	if !reply.IsRefusal(refusal) {
		return answer, refusal
	}
	hello, err := redis.Do(ctx, redis.B().Hello().Build()).ToAny()
	if fields(hello)["mode"] == "cluster" {
		if answer, err = redis.Do(ctx, redis.B().ClusterShards().Build()).ToAny(); err == nil {
			return shardsAsSlots(answer, secure), nil
		}
		refusal = fmt.Errorf("%.0w%w", dial.ErrSlotsHidden, refusal)
	}
	if err != nil && !reply.IsRefusal(err) {
		return nil, err // the server may still be a cluster node
	}
	return nil, refusal
}

// shardsAsSlots converts a reply of CLUSTER SHARDS to one of CLUSTER SLOTS, which resp.ParseSlots validates.
func shardsAsSlots(answer any, secure bool) (rows []any) {
	for _, shard := range elements(answer) {
		members := lists.Map(elements(fields(shard)["nodes"]), fields)
		slices.SortStableFunc(members, func(a, b map[string]any) int { return precedence(a) - precedence(b) })
		nodes := lists.Map(members, func(member map[string]any) any {
			port := cmp.Or(member["port"], member["tls-port"])
			if secure {
				port = cmp.Or(member["tls-port"], port)
			}
			return []any{member["endpoint"], port, member["id"]}
		})
		for bounds := range slices.Chunk(elements(fields(shard)["slots"]), 2) {
			rows = append(rows, slices.Concat(bounds, nodes))
		}
	}
	first := func(row any) int64 { slot, _ := elements(row)[0].(int64); return slot }
	// Sort the ranges, because each node lists the shards in its own order.
	slices.SortFunc(rows, func(a, b any) int { return cmp.Compare(first(a), first(b)) })
	return rows
}

// precedence is the sort key that puts a shard's working primary first. CLUSTER SHARDS still lists a failed primary
// beside its successor.
func precedence(member map[string]any) int {
	switch {
	case reply.ParseRole(member) != reply.Primary:
		return 2
	case member["health"] != "online":
		return 1
	}
	return 0
}

func elements(value any) []any {
	list, _ := value.([]any)
	return list
}

// fields reads a map, which RESP2 sends as a list of names and values.
func fields(value any) map[string]any {
	named, _ := value.(map[string]any)
	for list := elements(value); len(list) > 1; list = list[2:] {
		name, _ := list[0].(string)
		lists.Put(&named, name, list[1])
	}
	return named
}
