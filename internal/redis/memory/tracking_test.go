package memory_test

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/wire/lua"
)

// newKeyTrackingPair returns a pair whose links track the keys that they read, and its do for those links.
func newKeyTrackingPair(t *testing.T) (p *pair, onLinks func(command ...string)) {
	p = newPair(t)
	onLinks = func(command ...string) {
		t.Helper()
		memory, original := p.memory.commands, p.original.commands
		p.memory.commands, p.original.commands = p.memory.link, p.original.link
		_, _ = p.do(t, command...)
		p.memory.commands, p.original.commands = memory, original
	}
	for _, command := range []string{"TRACKING OFF", "TRACKING ON PREFIX p:", "TRACKING ON", "TRACKINGINFO"} {
		onLinks(strings.Fields("CLIENT " + command)...)
	}
	return p, onLinks
}

// Random commands on the link and beside it register and push the same keys as on a real server.
func TestTracksKeysAsRedisDoes(t *testing.T) {
	t.Parallel()
	p, onLinks := newKeyTrackingPair(t)
	rng := rand.New(rand.NewPCG(7, 0))
	for range 1500 {
		key := []string{"a", "b", "c"}[rng.IntN(3)]
		commands := [][]string{
			{"GET", key}, {"MGET", key, "a"}, {"PTTL", key}, {"TTL", key}, {"EXISTS", key}, {"TOUCH", key},
			{"TYPE", key}, {"STRLEN", key}, {"GETRANGE", key, "0", "1"},
			{"SET", key, "v"}, {"SET", key, "w"}, {"SET", key, "v", "NX", "GET"}, {"DEL", key}, {"UNLINK", key},
			{"PEXPIRE", key, "900000"}, {"PERSIST", key}, {"FLUSHALL"},
			{"EVAL", lua.Replace, "1", key, "v", "w", "900000"}, {"EVAL", lua.Touch, "1", key, "v", "900000"},
			{"EVAL", lua.SetTombstone, "1", key, "900000"}, {"EVAL", lua.Probe, "1", key},
		}
		command := commands[rng.IntN(len(commands))]
		if rng.IntN(2) == 0 {
			onLinks(command...)
		} else {
			_, _ = p.do(t, command...)
		}
	}
}

func TestAFullTrackingTableInvalidatesKeys(t *testing.T) {
	t.Parallel()
	p, onLinks := newKeyTrackingPair(t)
	onLinks("MGET", "a", "b", "c")
	for _, s := range []*side{p.memory, p.original} {
		s.limitTrackedKeys(1)
		evicted, _ := s.effects(t)
		_, err := s.do(t, s.commands, "MSET", "a", "v", "b", "v", "c", "v")
		testutil.Check(t, err)
		written, _ := s.effects(t)
		if len(evicted) != 2 || len(written) != 1 || slices.Contains(evicted, written[0]) {
			t.Errorf("%s: the limit pushes %q, and the write %q", s.name, evicted, written)
		}
	}
}
