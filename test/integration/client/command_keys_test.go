package client_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/dropin"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// multiKeyWrites has a call of each write whose keys are not just its first argument. Every argument that a program can
// spell freely begins with "k:", whether it is a key or not.
var multiKeyWrites = []string{
	"BITOP AND k:1 k:2 k:3", "COPY k:1 k:2 REPLACE", "DEL k:1 k:2", "UNLINK k:1 k:2", "RENAME k:1 k:2", "RENAMENX k:1 k:2",
	"MSET k:1 k:value k:2 k:value", "MSETNX k:1 k:value k:2 k:value", "MSETEX 2 k:1 k:value k:2 k:value NX EX 9",
	"MIGRATE host 1 k:1 0 9", "SORT k:1 STORE k:2", "PFMERGE k:1 k:2", "PFDEBUG GETREG k:1",
	"BLMOVE k:1 k:2 LEFT LEFT 0", "LMOVE k:1 k:2 LEFT LEFT", "BRPOPLPUSH k:1 k:2 0", "RPOPLPUSH k:1 k:2",
	"BLPOP k:1 k:2 0", "BRPOP k:1 k:2 0", "BLMPOP 0 2 k:1 k:2 LEFT", "LMPOP 2 k:1 k:2 LEFT",
	"SMOVE k:1 k:2 k:member", "SDIFFSTORE k:1 k:2 k:3", "SINTERSTORE k:1 k:2 k:3", "SUNIONSTORE k:1 k:2 k:3",
	"BZPOPMAX k:1 k:2 0", "BZPOPMIN k:1 k:2 0", "BZMPOP 0 2 k:1 k:2 MIN", "ZMPOP 2 k:1 k:2 MIN",
	"ZDIFFSTORE k:1 2 k:2 k:3", "ZINTERSTORE k:1 2 k:2 k:3", "ZUNIONSTORE k:1 2 k:2 k:3", "ZRANGESTORE k:1 k:2 0 -1",
	"GEORADIUS k:1 0 0 9 km STORE k:2", "GEORADIUSBYMEMBER k:1 k:member 9 km STORE k:2",
	"GEOSEARCHSTORE k:1 k:2 FROMMEMBER k:member BYRADIUS 9 km",
	"XGROUP CREATECONSUMER k:1 k:group k:consumer", "XREADGROUP GROUP k:group k:consumer STREAMS k:1 k:2 > >",
}

// A drop-in client evicts the keys of a write, and no key that only equals one of its values or members. This test
// compares dropin.DescribeCommand with the key specifications of every command that the server has.
func TestFactCommandKeys(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	commands, err := new(server.Do(t, "COMMAND")).ToAny()
	Check(t, err)
	for _, description := range commands.([]any) {
		fields := description.([]any)
		command, firstKey, lastKey := dropin.CommandNamed(fields[0].(string)), fields[3].(int64), fields[4].(int64)
		has := func(flag any) bool { return slices.Contains(fields[2].([]any), flag) }
		hasOneKey := firstKey == 1 && lastKey == 1 && !has("movablekeys")
		writesKeys := has("write") && (firstKey > 0 || has("movablekeys"))
		call := slices.IndexFunc(multiKeyWrites, func(call string) bool { return strings.HasPrefix(call, command.Name+" ") })
		switch {
		case has("module"): // modules do not declare their keys reliably
		case call >= 0:
			compareKeys(t, server, strings.Fields(multiKeyWrites[call]))
		case hasOneKey && !command.Is(dropin.OneKey|dropin.NoKeys):
			t.Errorf("%s has one key, but lacks OneKey", command.Name)
		case has("readonly") && firstKey > 0 && !command.Is(dropin.ReadOnly):
			t.Errorf("%s only reads its keys, but lacks ReadOnly", command.Name)
		case writesKeys && !hasOneKey:
			t.Errorf("%s writes several keys: add a call to multiKeyWrites", command.Name)
		}
	}
}

func compareKeys(t *testing.T, server *redistest.Server, parts []string) {
	want, err := new(server.Do(t, append([]string{"COMMAND", "GETKEYS"}, parts...)...)).AsStrSlice()
	Check(t, err)
	possible := dropin.PossibleKeys(dropin.DescribeCommand(parts), parts)
	got := lists.Filter(possible, func(arg string) bool { return strings.HasPrefix(arg, "k:") })
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("%q has the keys %q, want %q", parts, got, want)
	}
	for n := range parts { // a call with too few arguments must not panic
		dropin.PossibleKeys(dropin.DescribeCommand(parts[:n+1]), parts[:n+1])
	}
}
