package connector

import (
	"slices"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/keyslot"
)

// A command's Slot holds the hash slot of its key, and rueidis marks two cases in the bits above it.

// noKey is the slot of a command without keys, from the builder of a cluster client. Other builders set the bit
// onFirst in every command, so their slots are higher.
const noKey = keyslot.Count

// onFirst is the slot of a command without keys outside a cluster, and of one from OnFirstConnection. rueidis sends
// such commands on its first connection.
const onFirst = 1 << 15

// OnFirstConnection makes rueidis send a command, or a pipeline that starts with it, on the first of its shared
// connections. rueidis does that for a command without keys, so the function removes the slot.
func OnFirstConnection(command rueidis.Completed) rueidis.Completed { return command.SetSlot("") }

// InSlot returns the command with another slot, which may be the result of any command's Slot method.
func InSlot(command rueidis.Completed, slot uint16) rueidis.Completed {
	if command.Slot() == slot {
		return command
	}
	key := keyslot.ShortKey(slot % keyslot.Count) // the higher bits are flags
	return command.SetSlot(string(key[:]))
}

// slotOf returns the slot of the first command that has one. Only a cluster's commands can lack it.
func slotOf(commands []rueidis.Completed) uint16 {
	for i := range commands {
		if slot := commands[i].Slot(); slot != noKey {
			return slot
		}
	}
	return noKey
}

// IsEarly reports whether a command for a cluster was built before the client knew that it has one: by the builder of
// a single server. A cluster client would panic on its slot.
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
