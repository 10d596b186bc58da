package main

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestTop(t *testing.T) {
	t.Parallel()
	s, _ := start(t, redistest.Config{})
	f := startFleet(t, s, 2)
	s.Do(t, "MSET", "user:42", "Ada", "user:43", "Grace")
	f.read(t, "42", "43", "42", "42")
	write(t, s, "visits:42", "visits:43")
	write(t, s, "visits:42")
	arguments := []string{"top", "-nodes", f.nodes, "-for", look}
	code, out, errors := called(t, bounded(t), wide, arguments...)
	if code != exitFine {
		t.Errorf("exit code %d: %s", code, errors)
	}
	shows(t, "top", out, f.names, arguments...)

	code, out, errors = called(t, bounded(t), nil, append(arguments, "-json", "-n", "1")...)
	var got struct {
		Nodes            int
		Hot, Invalidated []tally
		Problems         []string
	}
	check(t, json.Unmarshal([]byte(out), &got))
	if code != exitFine || got.Nodes != 2 || len(got.Problems) > 0 ||
		len(got.Hot) != 1 || got.Hot[0].Key != "user:42" || got.Hot[0].Nodes != 2 || got.Hot[0].Rate <= 0 ||
		len(got.Invalidated) != 1 || got.Invalidated[0].Key != "visits:42" || got.Invalidated[0].Nodes != 2 {
		t.Errorf("exit code %d: %s%s", code, out, errors)
	}
}

func TestTopTellsBinaryKeysApartOnEachNode(t *testing.T) {
	t.Parallel()
	s, _ := start(t, redistest.Config{})
	urls := strings.Split(startFleet(t, s, 2).nodes, ",")
	write(t, s, "user:\xfe", "user:\xff")
	var got struct {
		Nodes       int
		Invalidated []tally
	}
	eventually(t, "both nodes sample both keys", func() bool {
		_, out, _ := called(t, bounded(t), nil, "top", "-nodes", urls[0], "-nodes", urls[1]+","+urls[1], "-for", "200ms", "-json")
		check(t, json.Unmarshal([]byte(out), &got))
		return len(got.Invalidated) > 0 && got.Invalidated[0].Nodes >= got.Nodes
	})
	keys := lists.Map(got.Invalidated, func(t tally) string { return string(t.Key) })
	if slices.Sort(keys); got.Nodes != 2 || !slices.Equal(keys, []string{"user:\xfe", "user:\xff"}) {
		t.Errorf("%d nodes have the keys %q", got.Nodes, keys)
	}
}
