package peers

import (
	"context"
	"errors"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/tracking"
)

// gap handles every gap. An open one suspends the use of L1. A closed one ends that, after a flush unless nothing is missing.
func (l *Link) gap(_ context.Context, gap broadcast.Gap) {
	l.delivery.Lock()
	defer l.delivery.Unlock()
	if !l.down && l.isLostReader(gap) {
		return
	}
	live, fences := l.Status().Live, l.fences.Load()
	if l.down = gap.Open; gap.Open {
		if live {
			l.lost(errors.New(gap.String()))
			l.startStaleLimit()
		}
		return
	}
	switch {
	case !gap.MustFlush():
	case l.NoRedis || !l.Source:
		l.forget()
	case live: // otherwise a new epoch begins, and L1 is refilled from Redis
		for t := range l.attached {
			t.Gap() // last good values stay, because Redis has their deletion markers
		}
	}
	if !live {
		l.stopStaleLimit()
		if gap.MustFlush() {
			l.covered = fences
		}
		if l.mayResume() {
			l.live(!gap.MustFlush())
		} else {
			l.beatNow.Give() // the replay may have ended before the fence that failed
		}
	}
	// After a replay no setting is missing. A question from every node to every node would only delay the fences.
	if gap.MustFlush() || l.question.failed.Load() {
		l.askBypasses()
	}
}

// isLostReader reports whether a gap only says that a node without known writes has fallen silent. The bus reports no
// gap for a node that has never published, but each node asks about bypasses. With replay, the transport reports what
// it could not deliver.
func (l *Link) isLostReader(gap broadcast.Gap) bool {
	lostNode := gap.Reason == broadcast.OriginLost && gap.Origin != "" && !gap.Open
	return lostNode && l.Bus.Capabilities().Replay && !l.writers.has(gap.Origin)
}

// closed handles a bus that is closed before its client. That gap never ends, so not even ServeStale may go on serving L1.
func (l *Link) closed() {
	l.delivery.Lock()
	defer l.delivery.Unlock()
	if l.down = true; !l.Servers.IsClosed() {
		l.lost(broadcast.ErrClosed)
		l.forget()
	}
	l.stopStaleLimit()
}

// BusClosed reports whether the bus was closed before its client.
func (l *Link) BusClosed() bool { return errors.Is(l.Status().LastError, broadcast.ErrClosed) }

// forget drops all that rests on messages. Without Redis that includes fail-safe's values: no deletion marker could void them later.
func (l *Link) forget() {
	if l.Source {
		l.Handler.ForgetAll(servers.FlushGap)
	} else {
		l.Servers.FlushDegraded()
	}
}

// live marks the link as up. resumed means that every message from the outage has been applied, so L1 may serve what it kept.
// The caller holds delivery, as for lost.
func (l *Link) live(resumed bool) {
	now := time.Now()
	asOf := now
	if resumed { // later messages may be on their way, so the watermark must not move
		asOf = l.Status().AsOf
	}
	for t := range l.attached {
		t.Subscribed(asOf, resumed)
	}
	l.setStatus(func(s *tracking.Status) {
		s.Live, s.Since, s.AsOf, s.Reconnects = true, now, asOf, s.Epoch
		s.Epoch++
	})
}

func (l *Link) lost(err error) {
	for t := range l.attached { // after the loss of a connection, and after no other failure, a server's L1 can resume
		t.Lost(&tracking.LinkError{Step: conn.StepConnection, Kind: tracking.ErrLinkDown, Cause: err})
	}
	l.setStatus(func(s *tracking.Status) { s.Live, s.Since, s.LastError = false, time.Now(), err })
}

// startStaleLimit ends ServeStale after StaleLimit, for a source whose reads ask for no watermark.
func (l *Link) startStaleLimit() {
	if l.StaleLimit != 0 {
		l.stopStaleLimit = background.AfterFunc(l.StaleLimit, l.Servers.All()[0].Shard.Hold)
	}
}

// setStatus changes the status, on which the mode of degraded servers depends.
func (l *Link) setStatus(change func(*tracking.Status)) {
	l.mu.Lock()
	change(&l.status)
	l.mu.Unlock()
	l.Servers.UpdateDegraded()
}
