package writeorder

import (
	"net"
	"slices"
	"sync"
	"syscall"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/tracking"
)

// A deployment is a cluster of in-memory servers, or one primary behind a name.
type deployment struct {
	isCluster bool

	mu      sync.Mutex
	servers []*memory.Server // by memory.Node; former primaries stay
	shards  []memory.Shard
}

func newDeployment(isCluster bool) *deployment {
	d, primaries := &deployment{isCluster: isCluster}, 1
	if isCluster {
		primaries = 3
	}
	for i := range primaries {
		first, next := i*tracking.Slots/primaries, (i+1)*tracking.Slots/primaries
		d.shards = append(d.shards, memory.Shard{First: first, Last: next - 1, Primary: memory.Node(i)})
		d.servers = append(d.servers, memory.New())
		d.servers[i].StartBacklog()
	}
	d.publishShards()
	return d
}

// firstAddress is the configured address. Outside a cluster, it is the name that leads to the primary.
var firstAddress = memory.Node(0).Address()

func (d *deployment) connect(address string) (net.Conn, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.isCluster {
		return d.servers[d.shards[0].Primary].Dial()
	}
	for node, server := range d.servers {
		if memory.Node(node).Address() != address {
			continue
		}
		if conn, err := server.Dial(); err == nil {
			return conn, nil
		}
	}
	return nil, &net.OpError{Op: "dial", Net: "memory", Err: syscall.ECONNREFUSED}
}

// failOver replaces the primary of a key's shard, and loses no write. Unless the former primary crashes, it keeps its
// connections, and answers later writes with READONLY or MOVED.
func (d *deployment) failOver(key string, crashes bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	shard := d.shardOf(key)
	former, successor := d.servers[shard.Primary], memory.New()
	shard.Primary = memory.Node(len(d.servers))
	d.servers = append(d.servers, successor)

	d.publishShards() // first, because the node of a cluster never answers READONLY
	former.SetDemoted(true)
	former.SetReadOnly(true)
	successor.Promote(former.Snapshot())
	if crashes {
		former.Close()
	}
}

func (d *deployment) publishShards() {
	if !d.isCluster {
		return
	}
	for node, server := range d.servers {
		server.JoinCluster(memory.Node(node), d.shards)
	}
}

// shardOf is for a caller that holds d.mu.
func (d *deployment) shardOf(key string) *memory.Shard {
	return &d.shards[slices.IndexFunc(d.shards, func(s memory.Shard) bool { return s.Holds(key) })]
}

// ask sends a read of one key to its primary, past the network.
func (d *deployment) ask(command, key string) any {
	d.mu.Lock()
	defer d.mu.Unlock()
	reply, err := d.servers[d.shardOf(key).Primary].Do(command, key)
	if err != nil {
		panic("writeorder: a primary refuses a read of its own key: " + err.Error())
	}
	return reply
}

func (d *deployment) close() {
	for _, server := range d.servers {
		server.Close()
	}
}
