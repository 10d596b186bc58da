package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/dial"
	"github.com/go-nearcache/nearcache/internal/wire/keyslot"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/internal/wire/secret"
	"github.com/go-nearcache/nearcache/tracking"
)

// A primary is a server that holds keys. Only a cluster node has an ID and slots.
type primary struct {
	tracking.Node
	slots []tracking.SlotRange
}

// keyUnder returns a new key, without its prefix, that the primary owns. A prefix with a hash tag has keys on only one primary.
func (p primary) keyUnder(prefix string) (key string, ok bool) {
	full := keyslot.OwnedKey(prefix+rand.Text(), p.ownsSlot)
	return strings.TrimPrefix(full, prefix), full != ""
}

func (p primary) ownsSlot(slot int) bool {
	hasSlot := func(r tracking.SlotRange) bool { return r.First <= slot && slot <= r.Last }
	return p.slots == nil || slices.ContainsFunc(p.slots, hasSlot)
}

// An advised error already says how to fix the problem, so doctor adds no advice.
type advised struct{ error }

// primaries returns the only server, the primaries of a cluster, or the primary that sentinels name. It asks the known nodes of
// a cluster if no address of the target answers.
func (t *target) primaries(ctx context.Context, known ...primary) ([]primary, error) {
	if t.option.Sentinel.MasterSet != "" {
		address, err := t.askSentinels(ctx)
		if err != nil {
			return nil, err
		}
		t.login(ctx, address)
		return []primary{{Node: tracking.Node{Address: address}}}, nil
	}
	addresses := slices.Clone(t.option.InitAddress)
	for _, node := range known {
		if !slices.Contains(addresses, node.Address) {
			addresses = append(addresses, node.Address)
		}
	}
	var failures []error
	for _, address := range addresses {
		t.login(ctx, address)
		topology, err := tracking.AskTopology(ctx, t.at(address))
		failure, _ := secret.AsType[*tracking.LinkError](err)
		switch {
		case err == nil && len(topology.Slots) > 0:
			return primariesOf(topology), nil
		case err == nil:
			err = advised{fmt.Errorf("the cluster of %s has no slots: assign them with redis-cli --cluster create", address)}
		case errors.Is(err, tracking.ErrNoTracking) && failure != nil && failure.Step == dial.StepSlots:
			return []primary{{Node: tracking.Node{Address: address}}}, nil // not a cluster node, or the ACL hides that
		}
		failures = append(failures, err)
	}
	return nil, errors.Join(failures...)
}

func primariesOf(topology tracking.Topology) (nodes []primary) {
	for _, slots := range topology.Slots {
		i := slices.IndexFunc(nodes, func(p primary) bool { return p.Node == slots.Primary })
		if i < 0 {
			i, nodes = len(nodes), append(nodes, primary{Node: slots.Primary})
		}
		nodes[i].slots = append(nodes[i].slots, slots)
	}
	return nodes
}

// askSentinels asks the sentinels in order for the primary's address, and returns the first answer.
func (t *target) askSentinels(ctx context.Context) (string, error) {
	var failures []error
	for _, address := range t.option.InitAddress {
		named, err := t.askSentinel(ctx, address)
		if err == nil {
			return named, nil
		}
		failures = append(failures, fmt.Errorf("sentinel %s: %w", address, adviseOnSentinel(err)))
	}
	return "", errors.Join(failures...)
}

func adviseOnSentinel(err error) error {
	switch {
	case reply.IsAbout(err, reply.UnknownCommand, "sentinel"):
		return advised{errors.New("it is not a sentinel: name sentinels, or remove master_set from the URL")}
	case reply.Is(err, reply.BadCredentials):
		return advised{fmt.Errorf("%w Set NEARCACHE_SENTINEL_USER and NEARCACHE_SENTINEL_PASSWORD", err)}
	}
	return err
}

func (t *target) askSentinel(ctx context.Context, address string) (string, error) {
	ctx, cancel := context.WithCancel(ctx) // canceling it closes the connection
	defer cancel()
	option := t.at(address)
	login := t.option.Sentinel
	option.Username, option.Password, option.SelectDB = login.Username, login.Password, 0
	client, err := t.connect(ctx, option)
	if err != nil {
		return "", err
	}
	defer client.Close()
	named, err := do(ctx, client, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", login.MasterSet).AsStrSlice()
	switch {
	case rueidis.IsRedisNil(err) || err == nil && len(named) != 2:
		return "", advised{fmt.Errorf("it knows no primary %q: correct master_set in the URL", login.MasterSet)}
	case err != nil:
		return "", err
	}
	return net.JoinHostPort(named[0], named[1]), nil
}
