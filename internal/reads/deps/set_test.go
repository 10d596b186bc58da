package deps

import (
	"errors"
	"slices"
	"testing"

	"github.com/go-nearcache/nearcache/internal/redis/coherence"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// setOf returns a sealed set without servers.
func setOf(x *Index, all ...input) *Set {
	s := x.NewSet(nil)
	for _, in := range all {
		s.link(nil, in)
	}
	_ = s.Seal()
	return s
}

func TestInvalidationsEndExactlyTheirSets(t *testing.T) {
	var x Index
	shared := input{key: "p:shared"}
	sets := []*Set{setOf(&x, shared), setOf(&x, shared, input{key: "q:own"}), setOf(&x, shared), setOf(&x, shared, shared), setOf(&x, input{"p:", true}), setOf(&x, input{key: "p:"})}
	check := func(links int, reasons ...string) {
		t.Helper()
		for i, s := range sets {
			got := ""
			if end := s.End(); end != nil {
				got = end.Input + "!"
			}
			if got != reasons[i] {
				t.Errorf("set %d ended with %q, want %q", i, got, reasons[i])
			}
		}
		if x.Len() != links {
			t.Errorf("the index has %d links, want %d", x.Len(), links)
		}
	}
	x.Invalidate("q:other")
	x.Invalidate("p:nearcache:canary:another node")
	check(7, "", "", "", "", "", "")
	for _, i := range []int{2, 3, 3} { // from the middle of the list, from its head, and again
		sets[i].Release()
	}
	check(5, "", "", "!", "!", "", "")
	x.Invalidate("p:shared")
	check(2, "p:shared!", "p:shared!", "!", "!", "p:shared!", "")
	sets[1].Release()
	x.Bypass("p")
	check(0, "p:shared!", "p:shared!", "!", "!", "p:shared!", "p:!")
}

func TestEachServerHasItsOwnWatermarkAndEpoch(t *testing.T) {
	local, err := localcache.New(localcache.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer local.Close()
	s := new(Index).NewSet(nil)
	serverAt := func(asOf localcache.Instant, primary *servers.Server) *servers.Server {
		server := &servers.Server{Shard: local.NewShard(), Primary: primary}
		server.Guard = coherence.New(coherence.Config{Shard: server.Shard})
		server.Shard.Renew(asOf)
		return server
	}
	first, second := serverAt(30, nil), serverAt(20, nil)
	replica := serverAt(10, first)
	s.follow(input{}, first, replica)
	s.follow(input{}, second, nil)
	behind := func(notBefore, wantAsOf localcache.Instant, want ...*servers.Server) {
		t.Helper()
		if got, asOf := s.Behind(notBefore); !slices.Equal(got, want) || asOf != wantAsOf || s.Covers(notBefore) != (len(want) == 0) {
			t.Errorf("at %d: %d servers are behind, as of %d; covered: %t", notBefore, len(got), asOf, s.Covers(notBefore))
		}
	}
	behind(20, 20) // the replica has not answered
	s.Confirm("read there", replica.Shard.Epoch(), localcache.Never)
	behind(10, 10)
	behind(11, 10, first)
	behind(31, 10, first, second)
	replica.Shard.Confirm(40)
	behind(21, 20, second)

	second.Shard.Hold()
	if s.Covers(0) || s.End() == nil {
		t.Error("the set is valid without the connection of one server")
	}
	second.Shard.Resume(50)
	behind(30, 30)

	replica.Shard.Flush()
	if s.Covers(0) || s.End() == nil {
		t.Error("the set outlives an epoch of the replica")
	}
	if s.Confirm("moved", replica.Shard.Epoch(), localcache.Never); s.End().Input != "moved" {
		t.Error("an answer from an epoch that the set has not noted is accepted")
	}
}

// Keys and nested sets count once each, however often they are read.
func TestLimitCountsDistinctInputs(t *testing.T) {
	var x Index
	key, nested := input{key: "last"}, setOf(&x)
	for name, oneMore := range map[string]func(*Set){
		"a key":        func(s *Set) { s.link(nil, input{key: "other"}) },
		"a nested set": func(s *Set) { s.Include(setOf(&x)) },
	} {
		s := x.NewSet(nil)
		s.links = make([]*link, Max-2, Max) // they stand for earlier inputs
		for range 2 {
			s.link(nil, key)
			s.Include(nested)
		}
		if s.err != nil {
			t.Fatalf("at the limit: %v", s.err)
		}
		oneMore(s)
		if err := s.Seal(); !errors.Is(err, ErrTooMany) {
			t.Errorf("%s beyond the limit: %v", name, err)
		}
	}
}
