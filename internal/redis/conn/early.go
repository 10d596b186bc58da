package conn

import (
	"context"
	"slices"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/keyslot"
)

// A client that starts without Redis builds commands as for a single server, until Client.Replace installs a cluster
// client. A program may keep such an early command, or its builder, for life. rueidis sets a flag in the slot of an
// early command, and its cluster client would panic on that slot. So the cluster client gets a copy.

// noKey is the slot of a command without keys, from the builder of a cluster client. An early command's slot is higher.
const noKey = keyslot.Count

// IsEarly reports whether a command comes from the builder of a client that is no cluster client. A cluster client
// would panic on its slot.
func IsEarly(command rueidis.Completed) bool { return command.Slot() > noKey }

// ClusterSlot returns the slot that the builder of a cluster client would have given to a command with these arguments
// and this slot. It returns keyslot.Count for a command without keys.
func ClusterSlot(parts []string, slot uint16) uint16 {
	if slot <= noKey {
		return slot
	}
	slot %= keyslot.Count
	// An early command without keys has slot 0 too, so only the arguments tell the two apart.
	inSlotZero := func(part string) bool { return part != "" && keyslot.Of(part) == 0 }
	if slot == 0 && !slices.ContainsFunc(parts, inSlotZero) {
		return noKey
	}
	return slot
}

// ForCluster returns an early command's copy from b, which is the builder of a cluster client. It returns any other
// command unchanged.
func ForCluster(b rueidis.Builder, command rueidis.Completed) rueidis.Completed {
	if !IsEarly(command) {
		return command
	}
	if command.NoReply() {
		return cloneSubscription(b, command)
	}
	parts := command.Commands()
	copied := Rebuild(b, parts, FlagsOf(command))
	if slot := ClusterSlot(parts, command.Slot()); slot != noKey {
		return InSlot(copied, slot)
	}
	return copied
}

// routable returns the command, or a copy if it is early and the connSet leads to a cluster.
func (conns *connSet) routable(command rueidis.Completed) rueidis.Completed {
	if !conns.cluster {
		return command
	}
	return ForCluster(conns.redis.B(), command)
}

// allRoutable is routable for a pipeline. It does not change the caller's slice.
func (conns *connSet) allRoutable(commands []rueidis.Completed) []rueidis.Completed {
	if !conns.cluster || !slices.ContainsFunc(commands, IsEarly) {
		return commands
	}
	return lists.Map(commands, conns.routable)
}

// routing makes a dedicated connection of the connSet accept early commands.
func (conns *connSet) routing(redis rueidis.DedicatedClient) rueidis.DedicatedClient {
	if !conns.cluster {
		return redis
	}
	return routingDedicated{redis, conns}
}

type routingDedicated struct {
	rueidis.DedicatedClient
	conns *connSet
}

func (d routingDedicated) Do(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	return d.DedicatedClient.Do(ctx, d.conns.routable(command))
}

func (d routingDedicated) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	return d.DedicatedClient.DoMulti(ctx, d.conns.allRoutable(commands)...)
}

func (d routingDedicated) Receive(ctx context.Context, subscribe rueidis.Completed, fn func(rueidis.PubSubMessage)) error {
	return d.DedicatedClient.Receive(ctx, d.conns.routable(subscribe), fn)
}
