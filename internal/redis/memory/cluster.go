package memory

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/wire/keyslot"
)

// A Node numbers a member of a cluster. The number is also its epoch, so a successor needs a higher one.
type Node int

const nodePort = 6379

// Address returns the address under which the cluster lists the node.
func (n Node) Address() string { return fmt.Sprintf("%s:%d", n.host(), nodePort) }

func (n Node) host() string { return fmt.Sprintf("memory-%d", n) }
func (n Node) id() string   { return fmt.Sprintf("%040d", n) }

// A Shard is a range of slots, with the primary that owns it.
type Shard struct {
	First, Last int
	Primary     Node
}

// Holds reports whether the slot of a key belongs to the shard.
func (s Shard) Holds(key string) bool {
	slot := keyslot.Of(key)
	return s.First <= slot && slot <= s.Last
}

// cluster is one node's view of its cluster.
type cluster struct {
	self   Node
	shards []Shard
}

// JoinCluster makes the server a node of a cluster, or replaces its view. The shards must cover all slots, and have
// different primaries. The server answers MOVED for the keys of other nodes. It lists no replicas, and migrates no
// slots.
func (s *Server) JoinCluster(self Node, shards []Shard) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cluster = &cluster{self, slices.Clone(shards)}
}

// mode is the server's mode in HELLO and INFO.
func (s *Server) mode() string {
	if s.cluster != nil {
		return "cluster"
	}
	return "standalone"
}

func clusterCommand(c *connection, args []string) any {
	view := c.server.cluster
	if view == nil {
		return failure("ERR This instance has cluster support disabled")
	}
	switch strings.ToUpper(args[0]) {
	case "MYID":
		return view.self.id()
	case "SLOTS":
		return lists.Map(view.shards, func(s Shard) any {
			return []any{s.First, s.Last, []any{s.Primary.host(), nodePort, s.Primary.id()}}
		})
	case "NODES":
		return view.nodes()
	}
	return unknownSubcommand(args[0])
}

// nodes returns the reply to CLUSTER NODES. A server that owns no slots calls itself a replica.
func (c *cluster) nodes() string {
	var text strings.Builder
	list := func(n Node, flags, slots string) {
		if n == c.self {
			flags = "myself," + flags
		}
		fmt.Fprintf(&text, "%s %s@1%d %s - 0 0 %d connected%s\n", n.id(), n.Address(), nodePort, flags, n, slots)
	}
	for _, s := range c.shards {
		list(s.Primary, "master", fmt.Sprintf(" %d-%d", s.First, s.Last))
	}
	if !slices.ContainsFunc(c.shards, func(s Shard) bool { return s.Primary == c.self }) {
		list(c.self, "slave", "")
	}
	return text.String()
}

// refusal returns the error for a command whose keys the node does not serve, or "".
func (c *cluster) refusal(name string, args []string) failure {
	keys := keysOf(name, args)
	if len(keys) == 0 {
		return ""
	}
	slot := keyslot.Of(keys[0])
	if slices.ContainsFunc(keys, func(key string) bool { return keyslot.Of(key) != slot }) {
		return "CROSSSLOT Keys in request don't hash to the same slot"
	}
	for _, s := range c.shards {
		if s.Holds(keys[0]) && s.Primary != c.self {
			return failure(fmt.Sprintf("MOVED %d %s", slot, s.Primary.Address()))
		}
	}
	return ""
}

// keysOf returns the keys of a command that has enough arguments.
func keysOf(name string, args []string) (keys []string) {
	switch name {
	case "GET", "GETRANGE", "STRLEN", "SET", "SETEX", "PSETEX", "TYPE", "PTTL", "TTL", "PEXPIRE", "EXPIRE", "PERSIST":
		return args[:1]
	case "MGET", "DEL", "UNLINK", "EXISTS", "TOUCH":
		return args
	case "MSET":
		for pair := range slices.Chunk(args, 2) {
			keys = append(keys, pair[0])
		}
	case "EVAL", "EVALSHA":
		if n, err := strconv.Atoi(args[1]); err == nil && 0 <= n && n <= len(args)-2 {
			return args[2 : 2+n]
		}
	}
	return keys
}
