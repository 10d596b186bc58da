package main

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/keycodec"
	"github.com/go-nearcache/nearcache/tracking"
)

// A change is what a server announced, or what became of the link to it.
type change struct {
	At     time.Time     `json:"at"`
	Server string        `json:"server"`
	Event  string        `json:"event"`
	Key    keycodec.Text `json:"key,omitempty"`
	Error  string        `json:"error,omitempty"`
}

// Events of a change.
const (
	changed = "change" // Key was written or deleted, or has expired
	flushed = "flush"  // anything may have changed
	live    = "live"   // changes are announced from now on
	lost    = "lost"   // none is until the link is live again; Error says why
)

// relook is how often a cluster or sentinels are asked which servers there are.
const relook = 2 * time.Second

// follow tells of every change under the prefixes, or of all if there is none, on all primaries, until ctx ends. It fails only if a primary has no link
// in the beginning. Otherwise it calls ready once. tell is called on the goroutines that read the links: it must not block.
func (t *target) follow(ctx context.Context, prefixes []string, ready func(), tell func(change)) error {
	links := make(map[tracking.Node]*tracking.Tracker)
	defer func() {
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		for _, link := range links {
			_ = link.Close(closing) // what is left of it ends with the program
		}
	}()
	var known []primary
	reported := make(map[tracking.Node]bool) // new primaries whose first link has failed
	for first := true; ; first = false {
		nodes, err := t.primaries(ctx, known...)
		if err == nil {
			known = nodes
		} else if first {
			return err
		}
		added := slices.DeleteFunc(slices.Clone(nodes), func(p primary) bool { return links[p.Node] != nil })
		opened, failures := make([]*tracking.Tracker, len(added)), make([]error, len(added))
		background.ForEach(len(added), func(i int) { opened[i], failures[i] = t.link(ctx, added[i].Node, prefixes, tell) })
		for i, p := range added {
			if failures[i] == nil {
				links[p.Node] = opened[i]
				delete(reported, p.Node)
			} else if !first && !reported[p.Node] && ctx.Err() == nil {
				reported[p.Node] = true
				tell(change{At: time.Now(), Server: p.Address, Event: lost, Error: failures[i].Error()})
			}
		}
		if first {
			if err := cmp.Or(failures...); err != nil {
				return err
			}
			ready()
		}
		if ctx.Err() != nil {
			return nil
		}
		for node, link := range links {
			if !slices.ContainsFunc(known, func(p primary) bool { return p.Node == node }) {
				_ = link.Close(ctx)
				delete(links, node)
				tell(change{At: time.Now(), Server: node.Address, Event: lost, Error: "it is no longer a primary"})
			}
		}
		again := time.After(relook)
		if t.option.Sentinel.MasterSet == "" && nodes != nil && nodes[0].ID == "" {
			again = nil // one address, whose link finds the server by itself
		}
		select {
		case <-again:
		case <-ctx.Done():
			return nil
		}
	}
}

func (t *target) link(ctx context.Context, node tracking.Node, prefixes []string, tell func(change)) (*tracking.Tracker, error) {
	options := tracking.Options{Redis: t.at(node.Address), Prefixes: prefixes, All: len(prefixes) == 0, Handler: &listener{node.Address, tell}, Node: node.ID}
	options.Deadline = patience
	if node.ID != "" {
		options.Topology = func(tracking.Topology) {} // follow asks by itself
	}
	return tracking.Open(ctx, options)
}

// A listener passes on what one link learns.
type listener struct {
	server string
	tell   func(change)
}

func (l *listener) say(event, key, failure string) {
	l.tell(change{At: time.Now(), Server: l.server, Event: event, Key: keycodec.Text(key), Error: failure})
}

func (l *listener) Live(time.Time)        { l.say(live, "", "") }
func (l *listener) Invalidate(key string) { l.say(changed, key, "") }
func (l *listener) Flush()                { l.say(flushed, "", "") }
func (l *listener) Confirm(time.Time)     {}
func (l *listener) Lost(err error) {
	if !errors.Is(err, tracking.ErrClosed) {
		l.say(lost, "", err.Error())
	}
}
