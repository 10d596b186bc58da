package background

import (
	"cmp"
	"context"
	"sync"
	"time"
)

// A Loan wraps a caller's context for a goroutine that may outlive the call. A web framework may reuse that context for
// another request once the call has returned. So after End, the Loan has no values, and calls no method of the caller's
// context.
//
// A Loan suits a command or a dial, because it keeps the deadline and the cancellation. A loader needs the opposite,
// values without a deadline: see reqctx.Request.
type Loan struct {
	done     <-chan struct{}
	deadline time.Time // zero for none

	mu     sync.Mutex
	lender context.Context // nil after End
	err    error           // the lender's Err at the time of End
}

// Lend returns a Loan of ctx. The caller must End it before it returns.
func Lend(ctx context.Context) *Loan {
	l := &Loan{done: ctx.Done(), lender: ctx}
	l.deadline, _ = ctx.Deadline()
	return l
}

// End ends the use of the caller's context. It does not cancel the loan.
func (l *Loan) End() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.err = l.lender.Err()
	l.lender = nil
}

// Deadline implements context.Context.
func (l *Loan) Deadline() (deadline time.Time, ok bool) { return l.deadline, !l.deadline.IsZero() }

// Done implements context.Context.
func (l *Loan) Done() <-chan struct{} { return l.done }

// Err implements context.Context.
func (l *Loan) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lender != nil {
		return l.lender.Err()
	}
	select {
	case <-l.done:
		return cmp.Or(l.err, context.Canceled)
	default:
		return l.err
	}
}

// Value implements context.Context.
func (l *Loan) Value(key any) any {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lender == nil {
		return nil
	}
	return l.lender.Value(key)
}
