package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/mirror"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// A watcher keeps the last state of each mirrored key that Watch delivered.
type watcher struct {
	latest  []atomic.Pointer[item] // by key, from mirrored.first()
	failure atomic.Pointer[error]  // the first error that Watch delivered
	running sync.WaitGroup         // ends when the client closes
}

// openMirror mirrors the class of that name, and starts its watcher.
func (n *node) openMirror(ctx context.Context) (err error) {
	n.mirror, err = mirror.New(ctx, n.client, mirror.Config[*item]{
		Name: "mirror", Prefix: mirrored.prefix(), Codec: rig.Codec, StaleLimit: n.StaleLimit,
		AllowLoss: true, // a fault may have set an allkeys policy
	})
	if err != nil {
		return err
	}
	w := &n.watcher
	w.latest = make([]atomic.Pointer[item], classCounts[mirrored])
	w.running.Go(func() {
		for change, err := range n.mirror.Watch(context.WithoutCancel(ctx)) {
			key, unknown := keyOf(mirrored, change.Key)
			if err := errors.Join(err, unknown); err != nil {
				w.failure.Store(&err)
				return
			}
			w.latest[key-mirrored.first()].Store(change.Value) // nil after a deletion
			if n.ID%2 == 1 && !n.calm.Load() {
				time.Sleep(slowWatch)
			}
		}
	})
	return nil
}

// slowWatch makes the watcher of every second node slower than the writers, so that its changes are coalesced.
const slowWatch = 15 * time.Millisecond

func (n *node) getMirrored(ctx context.Context, key int, options ...nearcache.ReadOption) (part, error) {
	got, err := n.mirror.GetItem(ctx, keyNames[key], options...)
	if n.mustReadAgain(got) {
		return part{}, errServedStale
	}
	return partOf(key, got.Value, err)
}

var errServedStale = fmt.Errorf("%w: the mirror has answered under its StaleLimit", nearcache.ErrUnavailable)

// mustReadAgain reports whether an audit has got an answer that StaleLimit allows even after a fence.
// The audit cuts all connections, and the scan that follows may outlast a read. Outside an audit, the oracle judges
// such an answer by StaleLimit.
func (n *node) mustReadAgain(got mirror.Item[*item]) bool {
	return n.calm.Load() && got.Stale && got.Age <= n.StaleLimit
}

// listMirror returns the state of every mirrored key. A key that All leaves out is absent.
func (n *node) listMirror(ctx context.Context, options ...nearcache.ReadOption) ([]part, error) {
	parts := make([]part, classCounts[mirrored])
	for i := range parts {
		parts[i].key = mirrored.first() + i
	}
	for listed, err := range n.mirror.All(ctx, options...) {
		if err != nil {
			return nil, err
		}
		if n.mustReadAgain(listed) {
			return nil, errServedStale
		}
		key, err := keyOf(mirrored, listed.Key)
		if err != nil {
			return nil, err
		}
		parts[key-mirrored.first()].value = listed.Value
	}
	return parts, nil
}

func (n *node) readMirrored(ctx context.Context, key int, j jury, options ...nearcache.ReadOption) error {
	began := oracle.Now()
	p, err := n.getMirrored(ctx, key, options...)
	if err == nil {
		p.report(j[oracle.MirrorGet], began, oracle.Now(), oracle.Unknown)
	}
	return err
}

func (n *node) readListing(ctx context.Context, j jury, options ...nearcache.ReadOption) error {
	began := oracle.Now()
	parts, err := n.listMirror(ctx, options...)
	ended := oracle.Now()
	for _, p := range parts {
		p.report(j[oracle.MirrorAll], began, ended, oracle.Unknown)
	}
	return err
}

// auditWatcher reports the final state of each key while nobody writes. Watch has no bound, so the watcher gets recoveryLimit to catch up with the mirror.
func (n *node) auditWatcher(ctx context.Context, j jury) error {
	failed := false // one key has stayed behind, so the others get no more time
	for i := range n.watcher.latest {
		var behindSince time.Time
		err := rig.Retry(ctx, func() error {
			began := oracle.Now()
			want, err := n.getMirrored(ctx, mirrored.first()+i)
			if err != nil {
				return err
			}
			got := part{want.key, n.watcher.latest[i].Load()}
			if got.version() != want.version() && !failed {
				if behindSince.IsZero() {
					behindSince = time.Now()
				}
				if failed = time.Since(behindSince) > recoveryLimit; !failed {
					return fmt.Errorf("%w: the watcher is behind", nearcache.ErrUnavailable)
				}
			}
			got.report(j[oracle.MirrorWatch], began, oracle.Now(), oracle.Unknown)
			return nil
		})
		if err != nil {
			return err
		}
	}
	if err := n.watcher.failure.Load(); err != nil {
		return fmt.Errorf("the watcher has ended: %w", *err)
	}
	return nil
}

// version is 0 if the key is absent.
func (p part) version() uint64 {
	if p.value == nil {
		return 0
	}
	return p.value.Version
}

// mirroredPause is the mean time between two writes of mirrored keys. Most keys then stay unchanged for longer than a bound, so a missed change shows.
const mirroredPause = 10 * time.Millisecond

// writeMirrored sets or deletes a mirrored key, through a node or as another program. If maxLife is positive, some values expire within it.
func (w *writers) writeMirrored(ctx context.Context, pick *picker, maxLife time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, rig.WriteTimeout)
	defer cancel()
	key, change := pick.any(mirrored), oracle.Change{Absent: pick.rng.IntN(4) == 0}
	if pick.rng.IntN(2) == 0 {
		n := w.nodes[pick.rng.IntN(len(w.nodes))]
		for _, write := range w.begin(n.ID, change, key) {
			if change.Absent {
				w.end(write, n.caches[mirrored].Delete(ctx, keyNames[key]))
			} else {
				w.end(write, n.caches[mirrored].Set(ctx, keyNames[key], &item{Key: key, Version: write.Version()}))
			}
		}
		return
	}
	if !change.Absent && maxLife > 0 && pick.rng.IntN(3) == 0 {
		change.Life = time.Duration(1+pick.rng.Int64N(maxLife.Milliseconds())) * time.Millisecond
	}
	for _, write := range w.begin(oracle.Outside, change, key) {
		b, name, value := w.redis.B(), fullNames[key], string(rig.Encode(key, write.Version()))
		switch {
		case change.Absent:
			w.end(write, w.redis.Do(ctx, b.Del().Key(name).Build()).Error())
		case change.Life > 0:
			w.end(write, w.redis.Do(ctx, b.Set().Key(name).Value(value).Px(change.Life).Build()).Error())
		default:
			w.end(write, w.redis.Do(ctx, b.Set().Key(name).Value(value).Build()).Error())
		}
	}
}
