package rabbitmq

import (
	"slices"
	"sync"
	"testing"
)

// Commit cfe6183f left this binding in a broker, for the node "x-1". Never edit it to make the test pass, because the
// queue of a killed node outlives its release.
func TestSearchFindsQueueInReleasedRoster(t *testing.T) {
	const exchange, queue = "nearcache.bus.node.roster", "nearcache.bus.node.x-1.JQNF4ZKOFH2DV"
	headers := []string{ // each has the value true, and x-match is "any"
		"*-1.JQNF4ZKOFH2DV", "*.JQNF4ZKOFH2DV", "*/x-1.JQNF4ZKOFH2DV", "*1.JQNF4ZKOFH2DV", "*2DV", "*4ZKOFH2DV",
		"*DV", "*F4ZKOFH2DV", "*FH2DV", "*H2DV", "*JQNF4ZKOFH2DV", "*KOFH2DV", "*NF4ZKOFH2DV", "*OFH2DV",
		"*QNF4ZKOFH2DV", "*V", "*ZKOFH2DV", "*x-1.JQNF4ZKOFH2DV",
	}

	transport := &fanout{options: FanoutOptions{Options: Options{Prefix: defaultPrefix, Node: "writer"}}}
	if got := transport.roster(); got != exchange {
		t.Errorf("the roster is %q, want %q", got, exchange)
	}
	var mu sync.Mutex
	var evicted []string
	search{
		refuses: func(suffixes ...string) bool {
			mu.Lock()
			defer mu.Unlock()
			probe := suffixHeaders(suffixes)
			return evicted == nil && slices.ContainsFunc(headers, func(name string) bool { return probe[name] == true })
		},
		evict: func(name string) error {
			mu.Lock()
			defer mu.Unlock()
			evicted = append(evicted, name)
			return nil
		},
	}.run(transport.rosterName(transport.newQueueName()))
	if want := transport.rosterName(queue); !slices.Equal(evicted, []string{want}) {
		t.Errorf("evicted %q, want %q", evicted, want)
	}
}
