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
	live := l.Status().Live
	if gap.Open {
		if live {
			l.lost(errors.New(gap.String()))
			l.startStaleLimit()
		}
		return
	}
	if gap.MustFlush() {
		l.forget()
	}
	if !live {
		l.stopStaleLimit()
		l.live(!gap.MustFlush())
	}
	l.askBypasses()
}

// closed handles a bus that is closed before its client. That gap never ends, so not even ServeStale may go on serving L1.
func (l *Link) closed() {
	if !l.Servers.IsClosed() {
		l.lost(broadcast.ErrClosed)
		l.forget()
	}
	l.stopStaleLimit()
}

// forget drops all that rests on messages. Without Redis that includes fail-safe's values: no deletion marker could void them later.
func (l *Link) forget() {
	if l.Server != nil {
		l.News.ForgetAll(servers.FlushGap)
	} else {
		l.Servers.FlushDegraded()
	}
}

// live marks the link as up. resumed means that every message from the outage has been applied, so L1 may serve what it kept.
func (l *Link) live(resumed bool) {
	now := time.Now()
	asOf := now
	switch {
	case l.Server == nil:
	case resumed:
		asOf = l.Status().AsOf // later messages may be on their way, so the watermark must not move
		l.Server.Tracking.Resumed(asOf)
	default:
		l.Server.Tracking.Live(asOf)
	}
	l.setStatus(func(s *tracking.Status) {
		s.Live, s.Since, s.AsOf, s.Reconnects = true, now, asOf, s.Epoch
		s.Epoch++
	})
}

func (l *Link) lost(err error) {
	if l.Server != nil { // after the loss of a connection, and after no other failure, a server's L1 can resume
		l.Server.Tracking.Lost(&tracking.LinkError{Step: conn.StepConnection, Kind: tracking.ErrLinkDown, Cause: err})
	}
	l.setStatus(func(s *tracking.Status) { s.Live, s.Since, s.LastError = false, time.Now(), err })
}

// startStaleLimit ends ServeStale after StaleLimit. With Redis the watermark does that, but reads on a bus ask for none.
func (l *Link) startStaleLimit() {
	if l.Server != nil && l.StaleLimit != 0 {
		l.stopStaleLimit = background.AfterFunc(l.StaleLimit, l.Server.Shard.Hold)
	}
}

// setStatus changes the status, on which the mode of degraded servers depends.
func (l *Link) setStatus(change func(*tracking.Status)) {
	l.mu.Lock()
	change(&l.status)
	l.mu.Unlock()
	l.Servers.UpdateDegraded()
}
