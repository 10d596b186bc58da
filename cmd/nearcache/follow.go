package main

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/values/keycodec"
	"github.com/go-nearcache/nearcache/tracking"
)

// A change is an event on a tracking connection: an invalidation, a flush, or a change of the connection's state.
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
	live    = "live"   // the tracking connection is up, and invalidations arrive from now on
	lost    = "lost"   // the tracking connection is down until the next "live"; Error says why
)

// relook is how often follow asks a cluster or the sentinels for the current primaries.
const relook = 2 * time.Second

// follow tracks the prefixes on all primaries, and calls tell for each event until ctx ends. Without prefixes it tracks
// all keys. It calls ready once every primary is tracked, and fails only if that first attempt fails. tell runs on the
// goroutines that read the tracking connections, so it must not block.
func (t *target) follow(ctx context.Context, prefixes []string, ready func(), tell func(change)) error {
	links := make(map[tracking.Node]*tracking.Tracker)
	defer func() {
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		for _, link := range links {
			_ = link.Close(closing) // the program is about to exit anyway
		}
	}()
	var known []primary
	reported := make(map[tracking.Node]bool) // new primaries whose failed connection was already reported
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
			again = nil // a single server: its tracker reconnects by itself
		}
		select {
		case <-again:
		case <-ctx.Done():
			return nil
		}
	}
}

func (t *target) link(ctx context.Context, node tracking.Node, prefixes []string, tell func(change)) (*tracking.Tracker, error) {
	handler := &listener{ctx: ctx, server: node.Address, tell: tell}
	options := tracking.Options{Redis: t.at(node.Address), Prefixes: prefixes, All: len(prefixes) == 0, Handler: handler, Node: node.ID}
	options.Deadline = patience
	if node.ID != "" {
		options.Topology = func(tracking.Topology) {} // follow polls the topology itself
	}
	return tracking.Open(ctx, options)
}

// A listener is the tracking.Handler of one server. It passes each event to tell.
type listener struct {
	ctx    context.Context // ends when the user stops the command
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
	stopped := errors.Is(err, tracking.ErrClosed) || l.ctx.Err() != nil // an interrupted Open ends with another error
	if !stopped {
		l.say(lost, "", err.Error())
	}
}
