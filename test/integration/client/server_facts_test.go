package client_test

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/go-nearcache/nearcache/internal/dropin"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// Each write creates a key, so DBSIZE counts the executed writes. If the server has I/O threads, they must take part.
// scripts/matrix reads their work from the log.
func TestFact03PushesUnderConcurrentWrites(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	link := dialLink(t, server, Prefix)
	threadedReads := func() int64 {
		message := server.Do(t, "INFO", "stats")
		text, err := message.ToString()
		Check(t, err)
		return reply.Info(text).Int("io_threaded_reads_processed")
	}
	threaded := strings.Contains(os.Getenv(redistest.SettingsVariable), "io-threads")
	if threaded && server.Version().AtLeast(8, 0) { // older servers cannot use their threads without load
		Eventually(t, "I/O threads work without load", func() bool { return threadedReads() > 0 })
	}
	acknowledged := keepCreatingKeys(t, server)

	type roundTrip struct{ acknowledgedBefore, executed int64 }
	var previous, beforePrevious roundTrip
	var pushed, overtaking int64
	Eventually(t, "I/O threads work under load", func() bool {
		for range 500 {
			current := roundTrip{acknowledgedBefore: acknowledged.Load()}
			size, keys := databaseSize(t, link)
			current.executed = size
			pushed += keys
			switch {
			case pushed < previous.acknowledgedBefore:
				t.Fatalf("two round trips after %d writes, %d were pushed", previous.acknowledgedBefore, pushed)
			case pushed < beforePrevious.executed:
				t.Fatalf("two round trips after a reply with %d writes, %d were pushed", beforePrevious.executed, pushed)
			case pushed < previous.executed:
				overtaking++
			}
			beforePrevious, previous = previous, current
		}
		return !threaded || threadedReads() > 0
	})
	t.Logf("threaded reads: %d", threadedReads())
	t.Logf("replies that overtook the push of a write that the previous reply had counted: %d", overtaking)
}

// keepCreatingKeys writes on several connections until the test ends. It returns the number of acknowledged writes.
func keepCreatingKeys(t *testing.T, server *redistest.Server) *atomic.Int64 {
	t.Helper()
	var acknowledged atomic.Int64
	var writers sync.WaitGroup
	for writer := range 16 {
		client := server.Client(t)
		writers.Go(func() {
			for i := 0; ; i++ {
				set := client.B().Set().Key(fmt.Sprint(Prefix, writer, ":", i)).Value("v").Build()
				err := client.Do(t.Context(), set).Error()
				if t.Context().Err() != nil {
					return
				}
				if err != nil {
					t.Error(err)
					return
				}
				acknowledged.Add(1)
			}
		})
	}
	t.Cleanup(writers.Wait)
	return &acknowledged
}

// databaseSize returns the reply to DBSIZE, and the number of keys in the pushes before it.
func databaseSize(t *testing.T, link *wire) (size, pushed int64) {
	t.Helper()
	link.send(t, "DBSIZE")
	for {
		message := link.receive(t)
		if p, isPush := message.(push); isPush {
			pushed += int64(len(keysOf(p)))
			continue
		}
		size, err := strconv.ParseInt(fmt.Sprint(message), 10, 64)
		Check(t, err)
		return size, pushed
	}
}

// The drop-in clients take an unknown command for a write to its arguments. This test finds the commands of a server
// for which that is unsafe, and the known commands whose traits are unsafe.
func TestFactCommandTraits(t *testing.T) {
	t.Parallel()
	message := redistest.Start(t, redistest.Config{}).Do(t, "COMMAND")
	commands, err := message.ToAny()
	Check(t, err)
	for _, description := range commands.([]any) {
		fields := description.([]any)
		command, firstKey, lastKey := dropin.CommandNamed(fields[0].(string)), fields[3].(int64), fields[4].(int64)
		has := func(flag any) bool { return slices.Contains(fields[2].([]any), flag) }
		if has("module") {
			continue // modules do not declare their keys reliably
		}
		hasKeys := firstKey > 0 || has("movablekeys")
		hasOneKey := firstKey == 1 && lastKey == 1 && !has("movablekeys")
		takesElement := strings.Contains(command.Name, "POP") || strings.Contains(command.Name[1:], "MOVE")
		switch {
		case has("write") && command.Is(dropin.ReadOnly):
			t.Errorf("%s writes, but is ReadOnly", command.Name)
		case has("write") && !hasKeys && !command.Is(dropin.Flushes):
			t.Errorf("%s writes without naming keys, but lacks Flushes", command.Name)
		case hasKeys && command.Is(dropin.NoKeys) && !has("pubsub"):
			t.Errorf("%s has keys, but is NoKeys", command.Name)
		case !hasOneKey && command.Is(dropin.OneKey):
			t.Errorf("%s has other keys than its first argument, but is OneKey", command.Name)
		case hasKeys && (takesElement || has("blocking")) && !command.Is(dropin.Synchronizes):
			t.Errorf("%s serves queues, but lacks Synchronizes", command.Name)
		}
	}
}
