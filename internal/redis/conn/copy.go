package conn

import (
	"github.com/redis/rueidis"
)

// Flags are the properties of a rueidis command beside its arguments and its slot.
type Flags uint8

// The flags. rueidis cannot build a command that is both Blocking and ReadOnly, so Blocking wins.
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
