package harness

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/ports"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// LinkOf returns the id of the one connection of the server that tracks by broadcast.
func LinkOf(t testing.TB, server Redis) string {
	t.Helper()
	return LinkFields(t, server)["id"]
}

// KillLinkAndWrite closes the link and writes in one transaction, so Redis has no link to push the write on.
func KillLinkAndWrite(t testing.TB, server Redis, key, value string) {
	t.Helper()
	id := LinkOf(t, server)
	outside, release := server.Client(t).Dedicate()
	defer release()
	results := outside.DoMulti(t.Context(),
		outside.B().Multi().Build(),
		outside.B().Arbitrary("CLIENT", "KILL", "ID", id).Build(),
		outside.B().Set().Key(key).Value(value).Build(),
		outside.B().Exec().Build(),
	)
	executed, err := results[3].ToArray()
	Check(t, err)
	for i := range executed {
		Check(t, executed[i].Error())
	}
}

// LinkFields returns what CLIENT LIST says of that connection.
func LinkFields(t testing.TB, server Redis) map[string]string {
	t.Helper()
	list := strings.TrimPrefix(Text(t, server, "CLIENT", "LIST"), "txt:") // the format that a verbatim string begins with
	for line := range strings.Lines(list) {
		fields := make(map[string]string)
		for field := range strings.FieldsSeq(line) {
			name, value, _ := strings.Cut(field, "=")
			fields[name] = value
		}
		if strings.Contains(fields["flags"], "B") {
			return fields
		}
	}
	t.Fatalf("no connection tracks by broadcast:\n%s", list)
	return nil
}

// Remaining returns what is left of a key's life in Redis.
func Remaining(t testing.TB, server Redis, key string) time.Duration {
	t.Helper()
	message := server.Do(t, "PTTL", key)
	milliseconds, err := message.AsInt64()
	Check(t, err)
	return time.Duration(milliseconds) * time.Millisecond
}

// Calls returns how often the server has run a command, given in lower case.
func Calls(t testing.TB, server Redis, command string) int {
	t.Helper()
	if memory, ok := server.(*Memory); ok {
		return memory.count(command)
	}
	return commandStat(t, server, command, "calls")
}

// Rejected returns how often a real server has refused to run a command, given in lower case.
func Rejected(t testing.TB, server Redis, command string) int {
	t.Helper()
	return commandStat(t, server, command, "rejected_calls")
}

func commandStat(t testing.TB, server Redis, command, name string) int {
	t.Helper()
	for field := range strings.SplitSeq(redistest.InfoField(Text(t, server, "INFO", "commandstats"), "cmdstat_"+command), ",") {
		if number, ok := strings.CutPrefix(field, name+"="); ok {
			n, err := strconv.Atoi(number)
			Check(t, err)
			return n
		}
	}
	return 0
}

// Stored is StoredBytes without the stamp of a loaded value.
func Stored(t testing.TB, server Redis, key string) (value string, ok bool) {
	t.Helper()
	value, ok = StoredBytes(t, server, key)
	return testutil.Unstamped(value), ok
}

// StoredBytes returns what the server holds under a full key.
func StoredBytes(t testing.TB, server Redis, key string) (value string, ok bool) {
	t.Helper()
	message := server.Do(t, "GET", key)
	if message.IsNil() {
		return "", false
	}
	value, err := message.ToString()
	Check(t, err)
	return value, true
}

// CountKeys returns how many keys a real server holds.
func CountKeys(t testing.TB, server Redis) int64 {
	t.Helper()
	keys, err := server.Command(t.Context(), "KEYS", "*").AsStrSlice()
	Check(t, err)
	return int64(len(keys))
}

// Nowhere returns an address that refuses connections until the test ends.
func Nowhere(t testing.TB) string { return ports.ForTest(t).Addr() }

// Demote makes a server a replica of a primary that cannot be reached. The server keeps its data.
func Demote(t testing.TB, server Redis) {
	t.Helper()
	server.Do(t, "REPLICAOF", "127.0.0.1", strconv.Itoa(ports.ForTest(t).Number))
}

// Text runs a command that returns a string.
func Text(t testing.TB, server Redis, args ...string) string {
	t.Helper()
	message := server.Do(t, args...)
	if message.IsNil() {
		return ""
	}
	value, err := message.ToString()
	Check(t, err)
	return value
}

// SetAll stores a value under each key, with one command.
func SetAll(t testing.TB, server Redis, keys []string, value func(i int) string) {
	t.Helper()
	command := []string{"MSET"}
	for i, key := range keys {
		command = append(command, key, value(i))
	}
	server.Do(t, command...)
}

// Numbered returns n keys that are a word and a number.
func Numbered(word string, n int) []string {
	keys := make([]string, n)
	for i := range keys {
		keys[i] = word + strconv.Itoa(i)
	}
	return keys
}
