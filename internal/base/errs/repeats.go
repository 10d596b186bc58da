package errs

import "time"

// Repeats decides which failures of a retried operation are logged. The zero value is ready. It is not safe for concurrent use.
//
// Comparing messages is not enough, because a port or a request ID can make each message different. So after the first
// few failures, at most one is logged per minute.
type Repeats struct {
	last   string
	at     time.Time
	logged int
}

const (
	promptFailures = 5
	repeatInterval = time.Minute
)

// Logs reports whether to log a failure with this message. The message must differ from the last logged one. After the
// first few failures, a minute must also have passed.
func (r *Repeats) Logs(text string) bool {
	if text == r.last || r.logged >= promptFailures && time.Since(r.at) < repeatInterval {
		return false
	}
	*r = Repeats{last: text, at: time.Now(), logged: r.logged + 1}
	return true
}

// Reset records a success, so that the next failure is logged.
func (r *Repeats) Reset() { *r = Repeats{} }
