package starvation

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/usercode"
)

const (
	// An episode lasts while late goroutines follow each other within maxGap. It causes a warning once it has lasted
	// warnAfter, because one pause of the process is not worth it.
	maxGap    = 500 * time.Millisecond
	warnAfter = 300 * time.Millisecond

	// aftermath is how long starvation may still explain what other parts of the library would warn of.
	aftermath = 10 * time.Second
)

// An episodeLog remembers when goroutines were late. That decides what is logged, and Detector.Lags.
type episodeLog struct {
	logger *slog.Logger

	mu          sync.Mutex
	first, last time.Time // of the latest episode
	warned      bool
}

func (l *episodeLog) noteLate() {
	l.mu.Lock()
	now := time.Now()
	if now.Sub(l.last) > maxGap {
		l.first = now
	}
	l.last = now
	lasts := now.Sub(l.first) >= warnAfter
	l.mu.Unlock()
	if lasts {
		l.Warn()
	}
}

// Recent reports whether a goroutine has lately been found late. Use it only to choose a log message.
func (l *episodeLog) Recent() bool { return l.within(aftermath) }

func (l *episodeLog) within(ago time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Since(l.last) < ago
}

// Warn logs once that the process lacks CPU time.
func (l *episodeLog) Warn() {
	l.mu.Lock()
	warned := l.warned
	l.warned = true
	l.mu.Unlock()
	if !warned {
		l.logger.LogAttrs(usercode.Advice(context.Background()), slog.LevelWarn,
			"nearcache: this process lacks CPU time, so reads are late: "+
				"raise its CPU limit, or limit its concurrent requests")
	}
}
