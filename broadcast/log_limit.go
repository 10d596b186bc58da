package broadcast

import "time"

// A logLimit allows one log record a second. Without it, a handler that fails for every message, or a lossy network,
// would flood the log.
type logLimit struct {
	last       time.Time
	suppressed int
}

// allow reports whether to log now, and how many records were suppressed since the last logged record.
func (l *logLimit) allow() (more int, ok bool) {
	now := time.Now()
	if now.Sub(l.last) < time.Second {
		l.suppressed++
		return 0, false
	}
	more, l.last, l.suppressed = l.suppressed, now, 0
	return more, true
}
