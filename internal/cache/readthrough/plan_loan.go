package readthrough

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/reqctx"
)

// A loan has the values of a caller's context, in a form that other goroutines may use. It creates that form on first
// use, so a read that stays on the caller's goroutine does not pay for it. The first use must be on that goroutine.
type loan struct {
	keys       *reqctx.Keys
	unborrowed context.Context // cleared by borrow
	request    *reqctx.Request // the values of unborrowed
}

// loanOf returns the loan of the values in ctx.
func loanOf(ctx context.Context, keys *reqctx.Keys) loan { return loan{keys: keys, unborrowed: ctx} }

// loanOfRequest returns the loan of values that are already borrowed.
func loanOfRequest(request *reqctx.Request) loan { return loan{request: request} }

// borrow returns the values.
func (l *loan) borrow() *reqctx.Request {
	if l.request == nil {
		l.request = l.keys.Borrow(l.unborrowed)
		l.unborrowed = nil
	}
	return l.request
}

// isBorrowed reports whether borrow has created the values.
func (l *loan) isBorrowed() bool { return l.request != nil }
