package rueidisclient

import (
	"slices"
	"strings"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/connector"
	"github.com/go-nearcache/nearcache/internal/wire/keyslot"
)

// A savedCommand is a copy of a command's arguments, for retries. rueidis recycles the arguments after any reply, even
// an error reply. Pin would prevent that, but writes to a command that other goroutines may be sending.
type savedCommand struct {
	rueidis.Completed // for its flags and its slot
	parts             []string
}

func save(command rueidis.Completed) savedCommand {
	return savedCommand{command, slices.Clone(command.Commands())}
}

// saveAll is save with one allocation for all arguments.
func saveAll(commands []rueidis.Completed) []savedCommand {
	size := 0
	for i := range commands {
		size += len(commands[i].Commands())
	}
	all, saved := make([]string, 0, size), make([]savedCommand, len(commands))
	for i, command := range commands {
		from := len(all)
		all = append(all, command.Commands()...)
		saved[i] = savedCommand{command, all[from:]}
	}
	return saved
}

// saveRead is save for the command of DoCache. That command is never sent, so its arguments need no copy.
func saveRead(command rueidis.Cacheable) savedCommand {
	return savedCommand{rueidis.Completed(command).ToRetryable(), command.Commands()}
}

// copyForRetry returns a copy of a DoCache command that can be sent with Do.
func copyForRetry(b rueidis.Builder, command rueidis.Cacheable) rueidis.Completed {
	return saveRead(command).build(b)
}

func (s savedCommand) is(name string) bool {
	return len(s.parts) == 1 && strings.EqualFold(s.parts[0], name)
}

// build returns a new command with the same arguments, flags and slot. For a subscription it returns the original,
// because rueidis cannot build a subscription from arguments.
func (s savedCommand) build(b rueidis.Builder) rueidis.Completed {
	if s.NoReply() {
		return s.Completed
	}
	command := connector.Rebuild(b, s.parts, connector.FlagsOf(s.Completed))
	slot := s.Slot()
	if command.Slot() == keyslot.Count { // b builds for a cluster, and the original may be from before a late start
		slot = connector.ClusterSlot(s.parts, slot)
	}
	if slot >= keyslot.Count { // outside a cluster, or without a key
		return command
	}
	return connector.InSlot(command, slot)
}
