package errs

import "time"

// Repeats decides which failures of a retried operation are logged. The zero value is ready. It is not safe for concurrent use.
//
// Texts alone do not identify a failure: a port or a request ID makes each one different. So only the first few are logged at once.
type Repeats struct {
	last   string
	at     time.Time
	logged int
}

const (
	promptFailures = 5
	repeatInterval = time.Minute
)

// Logs reports whether to log a failure: it differs from the last logged one, and is among the first few or a minute later.
func (r *Repeats) Logs(text string) bool {
	if text == r.last || r.logged >= promptFailures && time.Since(r.at) < repeatInterval {
		return false
	}
	*r = Repeats{last: text, at: time.Now(), logged: r.logged + 1}
	return true
}

// Reset records a success, so that the next failure is logged.
func (r *Repeats) Reset() { *r = Repeats{} }
