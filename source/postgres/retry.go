package postgres

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
)

// A row whose invalidation fails stays in its queue, and the cursor moves past it. The relay retries such rows in
// separate batches, with pauses in between. So a backlog of failed rows delays no new row.

// blockIDs is the size of the blocks in which failed IDs are merged into one span. It limits the number of spans, and
// how many delivered IDs a retry scans again.
const blockIDs = 1 << 14

// failures holds the IDs of a queue's failed rows. The relay retries them in passes, in ascending order. The spans may
// include other rows.
type failures struct {
	pass spans          // the IDs that the current pass has yet to retry
	next map[int64]span // the IDs for the next pass, by block

	// ofNext and ofPass describe the transactions that have rows in next and in pass. A pass goes in ascending order.
	// So when a row is retried, the earlier rows of its transaction that still fail are all in ofNext.
	ofNext, ofPass map[origin]unfinished
}

// mostUnfinished limits how many transactions with failed rows are remembered. Beyond it, every row is treated as if it
// followed a failed row.
const mostUnfinished = 1 << 16

// An unfinished describes the rows of one transaction that wait for a retry.
type unfinished struct {
	first   int64 // the lowest ID
	family  string
	isMixed bool // the rows' keys have several prefixes (see change.family), or unknown ones
	isTried bool // a delivery was attempted; false if the rows only waited for earlier rows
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

// has reports whether a transaction has rows that wait for a retry and satisfy matches.
func (f *failures) has(of origin, isRetry bool, matches func(unfinished) bool) bool {
	in := func(transactions map[origin]unfinished) bool {
		u, isKnown := transactions[of]
		return isKnown && matches(u) || !isKnown && len(transactions) == mostUnfinished
	}
	return in(f.ofNext) || !isRetry && len(f.pass.list) > 0 && in(f.ofPass)
}

// hasFailed reports whether a transaction has rows that stay in the queue after a delivery attempt. Such rows do not
// block later rows.
func (f *failures) hasFailed(of origin, isRetry bool) bool {
	return f.has(of, isRetry, func(u unfinished) bool { return u.isTried })
}

// precede reports whether an earlier row of c's transaction, with another key prefix, waits for a retry. c must then be
// delivered again after that row, or a loader could rebuild c's item from that row's stale item.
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

// span returns the next range of IDs to retry, and starts a new pass if the last one is complete. f.any() must be true.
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

// fillRetry collects a batch of rows that have failed before. The two queues take turns.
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

// noteFailures records the rows that a committed batch has left in the queues, and schedules the next retry. After a
// retry that delivers nothing, the pause is at least as long as the retry took, also if Redis does not answer.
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

// isStuck reports whether all rows of the batch stay in the queues for a retry.
func (h *haul) isStuck() bool { return len(h.rows) == 0 && len(h.kept[0])+len(h.kept[1]) > 0 }

// cursor returns the index of a row's queue, for a relay that has registered prefixes: 0 for the outbox, and 1 for keys
// that another relay has handed over.
func (r row) cursor() int {
	if r.Claim != 0 {
		return 1
	}
	return 0
}
