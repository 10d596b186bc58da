package tracking

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/go-nearcache/nearcache/internal/base/background"
)

// A fenceQueue holds the callers of Fence until two heartbeats that started after their call have been answered.
// Heartbeats are numbered from 1. A caller that arrives after n have started is released when the reply to n+2 confirms
// n+1. Callers that arrive between the same two heartbeats form one group.
//
// A heartbeat that is already in flight must not count. Otherwise:
//
//  1. The server answers heartbeat n, and the reply is on its way.
//  2. The server acknowledges SET k, and the writer calls Fence.
//  3. The reply to heartbeat n+1 overtakes the push for k.
//  4. Fence returns, and the caller reads the old value of k.
type fenceQueue struct {
	wakeup background.Signal // tells heartbeatLoop that a caller may be waiting

	mu      sync.Mutex
	started uint64
	groups  []fenceGroup // sorted by after; at most four
}

type fenceGroup struct {
	after uint64 // how many heartbeats had started when the group formed
	done  chan struct{}
}

// begin returns the number of the heartbeat that is about to start.
func (f *fenceQueue) begin() uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.started++
	return f.started
}

// join adds a caller of Fence, and returns a channel that is closed when the fence is complete.
func (f *fenceQueue) join() <-chan struct{} {
	f.mu.Lock()
	if last := len(f.groups) - 1; last >= 0 && f.groups[last].after == f.started {
		done := f.groups[last].done
		f.mu.Unlock()
		return done
	}
	done := make(chan struct{})
	f.groups = append(f.groups, fenceGroup{after: f.started, done: done})
	f.mu.Unlock()
	f.wakeup.Give()
	return done
}

// release completes the fences that were called before the heartbeat with the number confirmed started.
func (f *fenceQueue) release(confirmed uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	served := 0
	for served < len(f.groups) && f.groups[served].after < confirmed {
		close(f.groups[served].done)
		served++
	}
	f.groups = append(f.groups[:0], f.groups[served:]...)
}

func (f *fenceQueue) pending() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.groups) > 0
}

// Fence returns nil once every write that the server acknowledged before the call has been passed to the handler. It
// takes two round trips on the tracking connection, both started after the call. Simultaneous callers share them, and
// callers that arrive while they are in flight wait for later ones. With Options.Replica and Options.Position, it takes
// three.
//
// If the connection is down or goes down, Fence returns an error that wraps [ErrLinkDown] as soon as Handler.Lost has
// returned. It returns [ErrClosed] if the tracker is closed, and the cause of ctx if ctx ends first. After an error,
// the writes may or may not have been delivered.
func (t *Tracker) Fence(ctx context.Context) error {
	if ctx.Err() != nil {
		return background.Cause(ctx)
	}
	tc := t.current.Load()
	if tc == nil {
		return t.downError()
	}
	select {
	case <-tc.fences.join():
		return nil
	case <-tc.reported:
		return downError(tc.err)
	case <-ctx.Done():
		return background.Cause(ctx)
	}
}

func (t *Tracker) downError() error {
	if t.ctx.Err() != nil {
		return ErrClosed
	}
	return downError(t.Status().LastError)
}

// downError wraps ErrLinkDown around any reason for a lost connection, including a wrong role.
func downError(reason error) error {
	if errors.Is(reason, ErrClosed) {
		return ErrClosed
	}
	return fmt.Errorf("%w: %w", ErrLinkDown, reason)
}
