package node

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Mirror is a complete copy of the keys under a prefix.
// It may share that prefix with a cache and with other mirrors, so it is not in the directory. Only Close may block.
type Mirror struct {
	Name, Prefix string

	Changed func(full string, own bool)    // own: this node writes the key
	Fenced  func(began localcache.Instant) // later reads must see every write from before this instant
	Flushed func()                         // this node may have changed any key
	Wake    func()                         // a tracking connection or an epoch has changed
	Health  func() MirrorHealth
	Close   func(context.Context) error

	release func() // lets the embedded store evict the keys again; nil without one
}

// A MirrorHealth is the part of a mirror in the health of its client.
type MirrorHealth struct {
	Unloaded bool   // its user has it, and its first scan has not ended
	Answers  bool   // plain reads need no Redis
	Failure  string // why it is out of sync
	Warning  string // how it can lose keys
}

// Mirrors holds the open mirrors of a node.
type Mirrors struct {
	nodeClosed func() bool
	embedded   EmbeddedStore // may be nil
	mu         sync.Mutex    // serializes changes of list
	list       atomic.Pointer[[]*Mirror]
}

// Add starts the routing of invalidations to a mirror.
func (ms *Mirrors) Add(m *Mirror) error {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	if ms.nodeClosed() {
		return errs.ErrClosed
	}
	all := ms.all()
	if slices.ContainsFunc(all, func(other *Mirror) bool { return other.Name == m.Name }) {
		return errs.Config(m.Name, "Name", strconv.Quote(m.Name),
			"is taken by another mirror of this client: use that one, close it, or take another name")
	}
	if ms.embedded != nil { // an evicted key would read as absent
		m.release = ms.embedded.Keep(m.Prefix)
	}
	ms.list.Store(new(append(slices.Clone(all), m)))
	return nil
}

// Remove undoes Add. Call it at most once.
func (ms *Mirrors) Remove(m *Mirror) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	if m.release != nil {
		m.release()
	}
	ms.list.Store(new(slices.DeleteFunc(slices.Clone(ms.all()), func(other *Mirror) bool { return other == m })))
}

func (ms *Mirrors) all() []*Mirror {
	if all := ms.list.Load(); all != nil {
		return *all
	}
	return nil
}

// changed reports a write to the mirrors that hold the key. own means that this node is the writer.
// changed tells the mirrors of a key, and reports whether there are any.
func (ms *Mirrors) changed(full string, own bool) (mirrored bool) {
	for _, m := range ms.all() {
		if strings.HasPrefix(full, m.Prefix) {
			m.Changed(full, own)
			mirrored = true
		}
	}
	return mirrored
}

func (ms *Mirrors) close(ctx context.Context) (err error) {
	ms.mu.Lock() // Add has either returned, or will see that the node is closed
	all := ms.all()
	ms.mu.Unlock()
	for _, m := range all {
		err = errors.Join(err, m.Close(ctx))
	}
	return err
}

// Health combines the health of all mirrors. Answers is false if there are none.
func (ms *Mirrors) Health() MirrorHealth {
	mirrors := ms.all()
	all := MirrorHealth{Answers: len(mirrors) > 0}
	for _, m := range mirrors {
		h := m.Health()
		if h.Unloaded && !all.Unloaded || all.Failure == "" {
			all.Failure = h.Failure
		}
		all.Unloaded = all.Unloaded || h.Unloaded
		all.Answers = all.Answers && h.Answers
		all.Warning = cmp.Or(all.Warning, h.Warning)
	}
	return all
}
