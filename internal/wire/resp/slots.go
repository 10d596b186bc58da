package resp

import (
	"fmt"
	"net"
	"strconv"
)

const slotCount = 16384

// A SlotRange is consecutive slots with one owner.
type SlotRange struct {
	First, Last int // inclusive
	Primary     Node
	Replicas    []Node
}

// A Node is a server of a cluster.
type Node struct {
	ID      string
	Address string // host:port
}

// ParseSlots parses the reply of CLUSTER SLOTS, as rueidis decodes it. Each range has a first slot, a last slot and its
// nodes, and each node has an endpoint, a port and an ID. A node without an endpoint gets the host of asked, the
// address of the queried server.
func ParseSlots(reply any, asked string) ([]SlotRange, error) {
	rows, ok := reply.([]any)
	if !ok && reply != nil {
		return nil, fmt.Errorf("reply of CLUSTER SLOTS is not an array: %.100q", fmt.Sprint(reply))
	}
	ranges := make([]SlotRange, 0, len(rows))
	for _, row := range rows {
		fields, ok := row.([]any)
		if !ok || len(fields) < 3 {
			return nil, fmt.Errorf("reply of CLUSTER SLOTS: not a range of slots: %.100q", fmt.Sprint(row))
		}
		first, ok1 := fields[0].(int64)
		last, ok2 := fields[1].(int64)
		if !ok1 || !ok2 || first < 0 || last < first || last >= slotCount {
			return nil, fmt.Errorf("reply of CLUSTER SLOTS: not a range of slots: %.100q", fmt.Sprint(row))
		}
		slots := SlotRange{First: int(first), Last: int(last)}
		for i, field := range fields[2:] {
			node, err := parseNode(field, asked)
			switch {
			case err != nil:
				return nil, err
			case i == 0:
				slots.Primary = node // even a primary without a known address owns its slots
			case node.Address != "":
				slots.Replicas = append(slots.Replicas, node)
			}
		}
		ranges = append(ranges, slots)
	}
	return ranges, nil
}

// parseNode parses one node of CLUSTER SLOTS. It leaves the address empty if the cluster does not know it.
func parseNode(reply any, asked string) (Node, error) {
	fields, ok := reply.([]any)
	if !ok || len(fields) < 3 {
		return Node{}, fmt.Errorf("reply of CLUSTER SLOTS: not a node: %.100q", fmt.Sprint(reply))
	}
	port, ok1 := fields[1].(int64)
	id, ok2 := fields[2].(string)
	if !ok1 || !ok2 || port < 0 || port > 65535 || id == "" {
		return Node{}, fmt.Errorf("reply of CLUSTER SLOTS: not a node: %.100q", fmt.Sprint(reply))
	}
	endpoint, _ := fields[0].(string)
	if endpoint == "" {
		host, _, err := net.SplitHostPort(asked)
		if err != nil {
			host = "127.0.0.1" // asked over a Unix socket
		}
		endpoint = host
	}
	if endpoint == "?" || port == 0 {
		return Node{ID: id}, nil
	}
	return Node{ID: id, Address: net.JoinHostPort(endpoint, strconv.FormatInt(port, 10))}, nil
}
