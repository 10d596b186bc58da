package node

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Mirror is a complete copy of the keys under a prefix. It may share that prefix with a cache and with other mirrors, so it is
// not in the directory. Only Close may block.
type Mirror struct {
	Name, Prefix string

	Changed func(full string, own bool)    // own: this node writes the key
	Fenced  func(began localcache.Instant) // later reads must see every write from before this instant
	Flushed func()                         // this node may have changed any key
	Wake    func()                         // a tracking connection or an epoch has changed
	Health  func() MirrorHealth
	Close   func(context.Context) error
}

// A MirrorHealth is the part of a mirror in the health of its client.
type MirrorHealth struct {
	Unloaded bool   // its user has it, and its first scan has not ended
	Answers  bool   // plain reads need no Redis
	Failure  string // why it is out of sync
	Warning  string // how it can lose keys
}

// MirrorHealth combines the health of all mirrors. Answers is false if there are none.
func (n *Node) MirrorHealth() MirrorHealth {
	mirrors := n.allMirrors()
	all := MirrorHealth{Answers: len(mirrors) > 0}
	for _, m := range mirrors {
		h := m.Health()
		if h.Unloaded && !all.Unloaded || all.Failure == "" {
			all.Failure = h.Failure
		}
		all.Unloaded, all.Answers, all.Warning = all.Unloaded || h.Unloaded, all.Answers && h.Answers, cmp.Or(all.Warning, h.Warning)
	}
	return all
}

// AddMirror starts the routing of invalidations to a mirror.
func (n *Node) AddMirror(m *Mirror) error {
	n.registering.Lock()
	defer n.registering.Unlock()
	if n.Closed() {
		return errs.ErrClosed
	}
	all := n.allMirrors()
	if slices.ContainsFunc(all, func(other *Mirror) bool { return other.Name == m.Name }) {
		return errs.Config(m.Name, "Name", strconv.Quote(m.Name), "is taken by another mirror of this client: use that one, close it, or take another name")
	}
	n.mirrors.Store(new(append(slices.Clone(all), m)))
	return nil
}

// RemoveMirror ends what AddMirror has started.
func (n *Node) RemoveMirror(m *Mirror) {
	n.registering.Lock()
	defer n.registering.Unlock()
	n.mirrors.Store(new(slices.DeleteFunc(slices.Clone(n.allMirrors()), func(other *Mirror) bool { return other == m })))
}

func (n *Node) allMirrors() []*Mirror {
	if all := n.mirrors.Load(); all != nil {
		return *all
	}
	return nil
}

func (n *Node) tellMirrors(full string, own bool) {
	for _, m := range n.allMirrors() {
		if strings.HasPrefix(full, m.Prefix) {
			m.Changed(full, own)
		}
	}
}

func (n *Node) closeMirrors(ctx context.Context) (err error) {
	n.registering.Lock() // AddMirror has either returned, or will see that the node is closed
	all := n.allMirrors()
	n.registering.Unlock()
	for _, m := range all {
		err = errors.Join(err, m.Close(ctx))
	}
	return err
}
