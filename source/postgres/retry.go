package postgres

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
)

// A row whose delivery fails stays where it is, and the cursor passes it. The relay retries such rows in batches of their own,
// with pauses in between. So a backlog of failed rows holds up no new row.

// blockIDs is the longest span of failed rows. It bounds the number of spans, and the delivered rows that a retry reads again.
const blockIDs = 1 << 14

// failures are the IDs of a queue whose rows have failed. The spans may include other rows.
type failures struct {
	pass spans          // that the current pass has yet to retry
	next map[int64]span // for the next pass, by block

	// The transactions of the rows in next, and of those in pass. A pass ascends, so a retry follows only the former.
	ofNext, ofPass map[origin]unfinished
}

// mostUnfinished bounds the transactions that failures remember. Beyond it, every row counts as following a failure.
const mostUnfinished = 1 << 16

// An unfinished describes the rows of one transaction that wait for a retry.
type unfinished struct {
	first   int64 // the lowest ID
	family  string
	isMixed bool // they have several families, or unknown ones
	isTried bool // they were delivered or have failed, rather than blocked
}

func (f *failures) noteUnfinished(of origin, u unfinished) {
	known, isKnown := f.ofNext[of]
	switch {
	case of == 0 || !isKnown && len(f.ofNext) == mostUnfinished:
		return
	case isKnown:
		u.first = min(u.first, known.first)
		u.isMixed = u.isMixed || known.isMixed || u.family != known.family
		u.isTried = u.isTried || known.isTried
	case f.ofNext == nil:
		f.ofNext = map[origin]unfinished{}
	}
	f.ofNext[of] = u
}

// has reports whether a transaction has unfinished rows that match.
func (f *failures) has(of origin, isRetry bool, matches func(unfinished) bool) bool {
	in := func(transactions map[origin]unfinished) bool {
		u, isKnown := transactions[of]
		return isKnown && matches(u) || !isKnown && len(transactions) == mostUnfinished
	}
	return in(f.ofNext) || !isRetry && len(f.pass.list) > 0 && in(f.ofPass)
}

// hasFailed reports whether a transaction has rows that stay despite an attempt. Such rows block no later ones.
func (f *failures) hasFailed(of origin, isRetry bool) bool {
	return f.has(of, isRetry, func(u unfinished) bool { return u.isTried })
}

// precede reports whether a change must be delivered again after an unfinished row of its transaction.
func (f *failures) precede(c change, isRetry bool) bool {
	return f.has(c.origin, isRetry, func(u unfinished) bool {
		return u.first < c.ID && (u.isMixed || u.family != c.family)
	})
}

func (f *failures) any() bool { return len(f.pass.list)+len(f.next) > 0 }

func (f *failures) add(id int64) {
	if f.next == nil {
		f.next = map[int64]span{}
	}
	s, ok := f.next[id/blockIDs]
	if !ok {
		s = span{id - 1, id}
	}
	f.next[id/blockIDs] = span{min(s.after, id-1), max(s.last, id)}
}

// span returns the IDs to retry next. There must be some.
func (f *failures) span() span {
	if len(f.pass.list) == 0 {
		for _, s := range f.next {
			f.pass.add(s)
		}
		f.next, f.ofNext, f.ofPass = nil, nil, f.ofNext
	}
	return f.pass.list[0]
}

func (r *reader) isFailing() bool { return r.cursors[0].failed.any() || r.cursors[1].failed.any() }

func (r *reader) isRetryDue() bool { return r.isFailing() && !time.Now().Before(r.retryAt) }

// A retry is one step through the failed rows of a queue.
type retry struct {
	cursor  int
	span    span
	reached int64
}

// fillRetry takes rows that have failed before. The queues take turns.
func (o *Outbox) fillRetry(ctx context.Context, tx pgx.Tx, r *reader, h *haul, limit int) error {
	i := 1 - r.retried
	if !r.cursors[i].failed.any() {
		i = r.retried
	}
	s := r.cursors[i].failed.span()
	step, err := o.scan(ctx, tx, scan{queue: r.queues[i], after: s.after, last: &s.last, halvings: r.pace.halvings, rows: limit})
	if err != nil {
		return err
	}
	h.retry, h.more = &retry{i, s, step.Reached}, true
	blocked, locked, err := o.takeInOrder(ctx, tx, r, i, step.IDs, h)
	h.kept[i] = slices.Concat(blocked, locked)
	return err
}

// noteFailures records the rows that a committed batch has left, and schedules the next retry. Retries that deliver
// nothing take at most half of the time, also if Redis does not answer.
func (r *reader) noteFailures(h *haul, took time.Duration) {
	wasFailing := r.isFailing()
	if r.wasRetry = h.retry != nil; r.wasRetry {
		r.retried = h.retry.cursor
		r.cursors[r.retried].failed.pass.advance(h.retry.span, h.retry.reached)
	}
	for i, ids := range h.kept {
		for _, id := range ids {
			r.cursors[i].fail(id)
		}
	}
	if !wasFailing {
		r.retryPause.Reset()
	}
	if h.isStuck() && (r.wasRetry || !wasFailing) {
		r.retryAt = time.Now().Add(max(r.retryPause.Next(), took))
	}
}

// isStuck reports whether the batch has left rows in place, and removed none for good.
func (h *haul) isStuck() bool { return len(h.rows) == 0 && len(h.kept[0])+len(h.kept[1]) > 0 }

// cursor returns the index of a row's queue, for a relay with claims.
func (r row) cursor() int {
	if r.Claim != 0 {
		return 1
	}
	return 0
}
