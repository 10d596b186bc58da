package topology

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/conn"
	"github.com/go-nearcache/nearcache/internal/wire/keyslot"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/internal/wire/resp"
	"github.com/go-nearcache/nearcache/tracking"
)

// A Report is one cluster node's view of which nodes hold the keys of each slot. Unlike a tracking.Topology, it
// includes migrations.
type Report struct {
	Holder            // the reporting node; the caller fills in Process
	Owners  Placement // the owners of all slots, as the node sees them
	Targets Placement // the targets of the node's migrations; a target known only from ASK has no ID
}

// A Placement assigns slots to nodes.
type Placement map[tracking.Node]*SlotSet

func (p Placement) add(node tracking.Node, first, last int) {
	if p[node] == nil {
		p[node] = new(SlotSet)
	}
	p[node].Add(first, last)
}

// AskNodes gets a node's report with CLUSTER NODES.
func AskNodes(ctx context.Context, redis rueidis.Client, node tracking.Node) (*Report, error) {
	text, err := redis.Do(ctx, redis.B().ClusterNodes().Build()).ToString()
	if err != nil {
		return nil, err
	}
	return parseNodes(text, node)
}

// The fields of a line of CLUSTER NODES.
const (
	idField, addressField, flagsField, epochField, firstSlotField = 0, 1, 2, 6, 8
)

func parseNodes(text string, asked tracking.Node) (*Report, error) {
	lines := make(map[string][]string)
	for line := range strings.Lines(strings.TrimPrefix(text, "txt:")) { // RESP3 prefixes verbatim strings with txt:
		if fields := strings.Fields(line); len(fields) >= firstSlotField {
			lines[fields[idField]] = fields
		}
	}
	self := lines[asked.ID]
	if self == nil || !strings.Contains(self[flagsField], "myself") {
		return nil, fmt.Errorf("%s is no longer the cluster node %s: %w", asked.Address, asked.ID, conn.ErrWrongServer)
	}
	_, ownName := endpoints(self[addressField])
	nodeOf := func(id string) tracking.Node {
		if lines[id] == nil {
			return tracking.Node{ID: id}
		}
		address, name := endpoints(lines[id][addressField])
		if ownName == asked.Address { // the node was reached by host name, so use names for the others too
			address = cmp.Or(name, address)
		}
		return tracking.Node{ID: id, Address: address}
	}
	r := &Report{Holder: Holder{Epoch: self[epochField]}, Owners: Placement{}, Targets: Placement{}}
	for id, fields := range lines {
		owner := nodeOf(id)
		for _, field := range fields[firstSlotField:] { // 7, 7-9, [7->-target] or [7-<-source]
			from, rest, _ := strings.Cut(strings.Trim(field, "[]"), "-")
			target, migrating := strings.CutPrefix(rest, ">-")
			importing := strings.HasPrefix(rest, "<-")
			if migrating || importing || rest == "" {
				rest = from
			}
			first, firstErr := strconv.Atoi(from)
			last, lastErr := strconv.Atoi(rest)
			switch {
			case firstErr != nil || lastErr != nil || last >= tracking.Slots:
				return nil, fmt.Errorf("reply of CLUSTER NODES: not a range of slots: %.100q", field)
			case migrating:
				r.Targets.add(nodeOf(target), first, last)
			case importing:
				r.Imported.Add(first, last)
			default:
				r.Owners.add(owner, first, last)
			}
		}
	}
	if owned := r.Owners[nodeOf(asked.ID)]; owned != nil {
		r.Owned = *owned
	}
	return r, nil
}

// endpoints reads "ip:port@bus,hostname,…". An address is empty if its host is unknown.
func endpoints(field string) (byIP, byName string) {
	parts := append(strings.Split(field, ","), "")
	address, _, _ := strings.Cut(parts[0], "@")
	ip, port := cutPort(address)
	if ip != "" {
		byIP = net.JoinHostPort(ip, port)
	}
	if parts[1] != "" {
		byName = net.JoinHostPort(parts[1], port)
	}
	return byIP, byName
}

// cutPort splits an address from a cluster's reply, which has no brackets around an IPv6 host.
func cutPort(address string) (host, port string) {
	colon := strings.LastIndexByte(address, ':')
	return strings.Trim(address[:max(colon, 0)], "[]"), address[colon+1:]
}

// AskTarget returns the address to which a node's ASK reply redirects.
func AskTarget(ask error, from tracking.Node) string {
	text, _ := reply.Text(ask) // the format is "ASK <slot> <address>"
	host, port := cutPort(text[strings.LastIndexByte(text, ' ')+1:])
	ownHost, _ := cutPort(from.Address)
	return net.JoinHostPort(cmp.Or(host, ownHost), port)
}

// ProbeSlots is AskNodes for a user who may not run CLUSTER NODES. It sends UNLINK for a nonexistent key in each of the
// node's slots, because a migrating slot answers with ASK and its target. The keys begin with unused. The report has no
// epoch, and is empty unless the node owns slots.
func ProbeSlots(ctx context.Context, redis rueidis.Client, node tracking.Node, unused string) (*Report, error) {
	answer, err := redis.Do(ctx, redis.B().ClusterSlots().Build()).ToAny()
	if err != nil {
		return nil, err
	}
	ranges, err := resp.ParseSlots(answer, node.Address)
	r := &Report{Owners: Placement{}, Targets: Placement{}}
	if !slices.ContainsFunc(ranges, func(slots resp.SlotRange) bool { return slots.Primary.ID == node.ID }) {
		return r, err // the node owns no slots, or the address now belongs to another cluster
	}
	var probed []int
	var commands rueidis.Commands
	tagged := keyslot.HasHashTag(unused)
	for _, slots := range ranges {
		r.Owners.add(tracking.Node(slots.Primary), slots.First, slots.Last)
		for slot := slots.First; slot <= slots.Last && slots.Primary.ID == node.ID; slot++ {
			if r.Owned.Add(slot, slot); !tagged || slot == tracking.Slot(unused) {
				probed, commands = append(probed, slot), append(commands, redis.B().Unlink().Key(keyslot.KeyInSlot(unused, slot)).Build())
			}
		}
	}
	var lost SlotSet
	for i, result := range redis.DoMulti(ctx, commands...) {
		switch err := result.Error(); reply.Classify(err) {
		case reply.Ask:
			r.Targets.add(tracking.Node{Address: AskTarget(err, node)}, probed[i], probed[i])
		case reply.Moved:
			lost.Add(probed[i], probed[i])
		case reply.KeyDenied:
			return nil, fmt.Errorf("%w: grant the user +cluster|nodes, or all keys under the prefix", err)
		default:
			if err != nil {
				return nil, err
			}
		}
	}
	r.Owned = *r.Owned.Without(&lost)
	return r, nil
}
