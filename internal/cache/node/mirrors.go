package node

import (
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
	Close   func(context.Context) error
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
