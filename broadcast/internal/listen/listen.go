// Package listen has the state machine that the transports' listeners share. A listener starts as not yet live, becomes
// live when the broker delivers its topic, alternates between live and down, and ends as closed.
package listen

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
)

// State passes one topic's frames (batches of bus messages) to a receiver. At a disconnect it tells the receiver that
// messages may be missing (it opens a gap), and after the reconnect it closes that gap. Its methods may be called from
// any goroutine.
type State struct {
	// Ctx ends when the listener or its transport is closed.
	Ctx     context.Context
	stop    context.CancelFunc
	outcome chan error // receives the result that Await returns

	mu       sync.Mutex // held while the receiver is called
	receiver broadcast.Receiver
	started  bool  // the broker has delivered the topic at least once: see Flowing
	down     bool  // the receiver has been told that delivery is interrupted (an open gap)
	trouble  error // the last cause passed to CutOff
}

// New returns the state of a listener whose topic the broker does not deliver yet. transport is a context that ends
// when the transport is closed.
func New(transport context.Context, receiver broadcast.Receiver) *State {
	s := &State{receiver: receiver, outcome: make(chan error, 1)}
	s.Ctx, s.stop = context.WithCancel(transport)
	return s
}

// Await waits until the topic is live. If the broker refuses the topic or ctx ends first, Await closes the listener and
// fails. When ctx ends, the error includes the last cause passed to CutOff, or else the result of why. why may be nil.
func (s *State) Await(ctx context.Context, why func() error) (err error) {
	select {
	case err = <-s.outcome:
	case <-s.Ctx.Done():
		err = broadcast.ErrClosed
	case <-ctx.Done():
		var fallback error
		if why != nil {
			fallback = why()
		}
		s.mu.Lock()
		err = plumbing.Overdue(ctx, cmp.Or(s.trouble, fallback))
		s.mu.Unlock()
	}
	if err != nil {
		_ = s.Close(ctx)
	}
	return err
}

// Status reports whether the broker has ever delivered the topic, and whether delivery is interrupted (an open gap).
func (s *State) Status() (started, down bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.started, s.down
}

// Frame passes a frame to the receiver, unless the listener is closed.
func (s *State) Frame(data []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Ctx.Err() == nil {
		s.receiver.Frame(data)
	}
}

// Flowing records that the broker delivers the topic's frames. The first call only lets Await return. A later call
// tells the receiver that an interruption (an open gap) has ended, with the given reason. With [broadcast.Trimmed],
// which means that messages were lost, a later call tells the receiver even without an interruption.
func (s *State) Flowing(reason broadcast.Reason) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case !s.started:
		s.started = true
		s.settle(nil)
	case s.Ctx.Err() == nil && (s.down || reason == broadcast.Trimmed):
		s.down = false
		s.receiver.Gap(broadcast.Gap{Reason: reason})
	}
}

// CutOff records that the broker does not deliver the topic's frames. If the topic was live, CutOff reports an open gap
// and returns true. If it has never been live, a cause that wraps [broadcast.ErrRejected] makes Await fail.
func (s *State) CutOff(cause error) (flowed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.trouble = cause
	if flowed = s.started && !s.down && s.Ctx.Err() == nil; flowed {
		s.down = true
		s.receiver.Gap(broadcast.Gap{Reason: broadcast.Reconnect, Open: true})
	} else if !s.started && errors.Is(cause, broadcast.ErrRejected) {
		s.settle(cause)
	}
	return flowed
}

// DownCause returns the last cause passed to CutOff. The bus puts it into the error of a Reloader.
func (s *State) DownCause() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.trouble
}

func (s *State) settle(outcome error) {
	select {
	case s.outcome <- outcome:
	default:
	}
}

// Close implements [broadcast.Listener].
func (s *State) Close(context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stop()
	return nil
}
