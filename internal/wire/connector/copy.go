package connector

import (
	"context"
	"slices"
	"sync"

	"github.com/redis/rueidis"
)

// Flags are the properties of a rueidis command beside its arguments and its slot.
type Flags uint8

// The flags. Rebuild cannot make a command both Blocking and ReadOnly, as XREAD BLOCK is, so Blocking wins.
const (
	Blocking Flags = 1 << iota // the command's round trip gets an exclusive connection
	ReadOnly
	Retryable
	Pipe
	UnblockOnCancel

	NoFlags Flags = 0
)

// FlagsOf returns the flags of a command, even after rueidis has recycled its arguments.
func FlagsOf(command rueidis.Completed) (flags Flags) {
	if command.IsBlock() {
		flags |= Blocking
	}
	if command.IsReadOnly() {
		flags |= ReadOnly
	}
	if command.IsRetryable() {
		flags |= Retryable
	}
	if command.IsPipe() {
		flags |= Pipe
	}
	if command.IsUnblockOnCancel() {
		flags |= UnblockOnCancel
	}
	return flags
}

// MayWrite reports whether a command may be a write. It also checks the name, because a read that is flagged Blocking,
// to get an exclusive connection, cannot be flagged read-only.
func MayWrite(command *rueidis.Completed) bool {
	return !command.IsReadOnly() && !slices.Contains([]string{"GET", "MGET", "PTTL", "TYPE"}, command.Commands()[0])
}

// OnlyReads reports whether none of the commands may be a write.
func OnlyReads(commands []rueidis.Completed) bool {
	return !slices.ContainsFunc(commands, func(command rueidis.Completed) bool { return MayWrite(&command) })
}

// Rebuild makes a command from a copy of another's arguments. It sets no slot, and cannot build a subscription.
//
// A command that is sent twice needs a copy, because rueidis recycles an answered command. rueidis's Pin would prevent
// the recycling, but it modifies the command, which other goroutines may be sending.
func Rebuild(b rueidis.Builder, parts []string, flags Flags) (command rueidis.Completed) {
	switch {
	case flags&Blocking != 0:
		command = b.Arbitrary(parts...).Blocking()
	case flags&ReadOnly != 0:
		command = b.Arbitrary(parts...).ReadOnly()
	default:
		command = b.Arbitrary(parts...).Build()
	}
	if flags&Retryable != 0 {
		command = command.ToRetryable()
	}
	if flags&Pipe != 0 {
		command = command.ToPipe()
	}
	if flags&UnblockOnCancel != 0 {
		command = command.UnblockOnCancel()
	}
	return command
}

// clone returns a command with the same arguments, flags and slot. Only the bytes of the arguments are shared.
func clone(b rueidis.Builder, command rueidis.Completed) rueidis.Completed {
	if command.NoReply() {
		return InSlot(cloneSubscription(b, command), command.Slot())
	}
	return InSlot(Rebuild(b, command.Commands(), FlagsOf(command)), command.Slot())
}

func cloneSubscription(b rueidis.Builder, command rueidis.Completed) rueidis.Completed {
	parts := command.Commands()
	switch channels := parts[1:]; parts[0] {
	case "SUBSCRIBE":
		return b.Subscribe().Channel(channels...).Build()
	case "PSUBSCRIBE":
		return b.Psubscribe().Pattern(channels...).Build()
	case "SSUBSCRIBE":
		return b.Ssubscribe().Channel(channels...).Build()
	case "UNSUBSCRIBE":
		return b.Unsubscribe().Channel(channels...).Build()
	case "PUNSUBSCRIBE":
		return b.Punsubscribe().Pattern(channels...).Build()
	case "SUNSUBSCRIBE":
		return b.Sunsubscribe().Channel(channels...).Build()
	}
	return command
}

// recycle returns commands that are not pinned to rueidis's pool, which saves two or more allocations for each.
// rueidis has no function for that, but its DoMultiStream recycles the commands even if the client is closed.
func recycle(commands []rueidis.Completed) {
	closedClient().DoMultiStream(context.Background(), commands...)
}

var closedClient = sync.OnceValue(func() rueidis.Client {
	client := Failing(rueidis.ErrClosing)
	client.Close()
	return client
})
