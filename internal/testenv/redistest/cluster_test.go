package redistest

import (
	"context"
	"testing"
)

func TestClusterThatCannotStartLeavesNothing(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := RunCluster(ctx, ClusterConfig{}); err == nil {
		t.Error("a cluster was formed under a context that has ended")
	}
}

func TestParseClusterNodes(t *testing.T) {
	view, err := parseClusterNodes("a 127.0.0.1:1@2 myself,master - 0 0 1 connected 0-5 7 [8->-b]\n" +
		"b 127.0.0.1:3@4 slave a 0 0 1 connected\n")
	check(t, err)
	a, _ := view.node("a")
	b, _ := view.node("b")
	if !a.owns(5) || a.owns(6) || !a.owns(7) || a.owns(8) || b.Primary != "a" || !b.has("slave") || a.Primary != "" {
		t.Errorf("got %+v", view)
	}
	for _, malformed := range []string{"a b\n", "a b master - 0 0 1 connected x\n"} {
		if _, err := parseClusterNodes(malformed); err == nil {
			t.Errorf("no error for %q", malformed)
		}
	}
}

func TestFreePortWithBus(t *testing.T) {
	s := &Server{config: Config{Settings: []string{"cluster-enabled yes"}}}
	defer s.reserved.Release()
	check(t, s.reservePort())
	if bus := s.reserved[len(s.reserved)-1].Number; s.port <= 0 || bus != s.port+busPort {
		t.Errorf("port %d, bus port %d", s.port, bus)
	}
}
