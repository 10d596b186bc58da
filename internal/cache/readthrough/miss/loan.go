package miss

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/values/reqctx"
)

// A Loan has the values of a caller's context, in a form that other goroutines may use. It creates that form on first
// use, so a read that stays on the caller's goroutine does not pay for it. The first use must be on that goroutine.
type Loan struct {
	keys       *reqctx.Keys
	unborrowed context.Context // cleared by Borrow
	request    *reqctx.Request // the values of unborrowed
}

// LoanOf returns the loan of the values in ctx.
func LoanOf(ctx context.Context, keys *reqctx.Keys) Loan { return Loan{keys: keys, unborrowed: ctx} }

// LoanOfRequest returns the loan of values that are already borrowed.
func LoanOfRequest(request *reqctx.Request) Loan { return Loan{request: request} }

// Borrow returns the values.
func (l *Loan) Borrow() *reqctx.Request {
	if l.request == nil {
		l.request = l.keys.Borrow(l.unborrowed)
		l.unborrowed = nil
	}
	return l.request
}

// IsBorrowed reports whether Borrow has created the values.
func (l *Loan) IsBorrowed() bool { return l.request != nil }
