package differentialtest_test

import (
	"slices"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// A second key dates the reply of MGET. So even an unchanged element is newer than the other cached replies of its key.
func TestReadAfterAnUnchangedElement(t *testing.T) {
	for _, setup := range setups[1:] { // those that can be stalled
		t.Run(setup.name, func(t *testing.T) {
			t.Parallel()
			server := setup.startServer(t)
			node, plain := setup.cached(t, server), setup.plain(t, server)
			send := func(d driver, templates string) (replies []string) {
				for _, c := range parse(templates) {
					replies = append(replies, d.send(t.Context(), t, single, []command{c})...)
				}
				return replies
			}
			isHit := func(read string) bool {
				before := node.hits()
				send(node, read)
				return node.hits() > before
			}
			for _, c := range []struct {
				start, write, read string
				staysHit           bool // GET of the element
			}{
				{"SET $a v EX 10000", "PERSIST $a", "TTL $a", true},
				{"DEL $a", "HSET $a f1 v", "HGET $a f1", false},
				{"DEL $a", "HSET $a f1 v", "GET $a", false},
			} {
				send(plain, c.start)
				testutil.Eventually(t, "hits", func() bool {
					node.fence(t)
					return isHit("GET $a") && isHit(c.read)
				})
				node.faults.Stall(nearcachetest.Links, nearcachetest.ToClient)
				send(plain, c.write)
				send(node, "SET $b new; MGET $a $b")
				if c.staysHit && !isHit("GET $a") {
					t.Errorf("after %s, the unchanged value is no longer a hit", c.write)
				}
				if got, want := send(node, c.read), send(plain, c.read); !slices.Equal(got, want) {
					t.Errorf("after %s, %s returned %q, want %q", c.write, c.read, got, want)
				}
				node.faults.Heal()
			}
		})
	}
}
