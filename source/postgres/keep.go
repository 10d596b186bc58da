package postgres

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
)

// A fate says whether a row is deleted after a delivery, or stays in its queue. order.go explains why rows stay.
type fate uint8

const (
	removed   fate = iota
	retried        // its invalidation failed, or it follows a failed key or an unfinished prefix deletion
	postponed      // it may have been delivered before earlier rows of its transaction
)

// A rowID identifies a row in either of a relay's two queues: the outbox, or the keys that other relays have handed
// over.
type rowID struct {
	cursor int
	id     int64
}

// fatesOf returns the rows of a batch that must stay in their queues, and marks their transactions as unfinished.
// failed has the keys whose invalidation has failed.
func (r *reader) fatesOf(h *haul, failed map[string]bool) map[rowID]fate {
	type target struct {
		key   string
		claim int64
	}
	fates, isRetry := map[rowID]fate{}, h.retry != nil
	// If several rows have the same failed key, one retry is enough, so only the oldest stays. That applies only to
	// transactions whose keys all have one prefix, and so need no order.
	oldest := map[target]change{}
	for _, transaction := range transactionsOf(h.rows) {
		isAlone := !slices.ContainsFunc(transaction, func(c change) bool {
			return c.Prefix || c.family != transaction[0].family
		})
		var isEarly, afterPrefix bool
		for _, c := range transaction {
			failures := &r.cursors[c.cursor()].failed
			hasFailed := c.deliverable() && failed[c.Key]
			afterSweep := c.deliverable() && (c.followsSweep || afterPrefix)
			mustRepeat := afterSweep || c.Claimed && failures.precede(c, isRetry)
			isEarly = isEarly || c.early
			afterPrefix = afterPrefix || c.Prefix && c.Claimed && c.origin != 0
			switch {
			case mustRepeat || hasFailed && !isAlone:
				fates[c.rowID()] = retried
			case hasFailed:
				other, isRepeated := oldest[target{c.Key, c.Claim}]
				if !isRepeated || c.Announced < other.Announced {
					oldest[target{c.Key, c.Claim}] = c
				}
			case isEarly && c.Claimed:
				fates[c.rowID()] = postponed
			}
			if hasFailed || mustRepeat {
				failures.noteUnfinished(c.origin, unfinished{first: c.ID, family: c.family, isTried: true})
			}
		}
	}
	for _, c := range oldest {
		fates[c.rowID()] = retried
	}
	return fates
}

// keep undoes the deletion of the rows that must stay in their queues for another delivery. Afterwards, h.rows has only
// the rows that are deleted for good. keep returns the changes to pass to settle, which hands keys over to other
// services' relays. Those include a staying row after its first delivery, so that other services need not wait.
func (s *store) keep(ctx context.Context, tx pgx.Tx, h *haul, failed map[string]bool) ([]change, error) {
	fates := s.routed.fatesOf(h, failed)
	if len(fates) == 0 {
		return h.rows, nil
	}
	if _, err := tx.Exec(ctx, `ROLLBACK TO SAVEPOINT `+savepoint); err != nil {
		return nil, err
	}
	var done [2][]int64
	for _, c := range h.rows {
		switch i := c.cursor(); fates[c.rowID()] {
		case removed:
			done[i] = append(done[i], c.ID)
		case retried:
			h.kept[i] = append(h.kept[i], c.ID)
		case postponed:
			h.early[i] = append(h.early[i], c.ID)
		}
	}
	for i, ids := range done {
		left, err := s.removeIDs(ctx, tx, s.routed.queues[i], ids, &haul{hasSavepoint: true})
		if err != nil {
			return nil, err
		}
		h.kept[i] = append(h.kept[i], left...) // another relay locked these after the rollback, and may fail
		for _, id := range left {
			fates[rowID{i, id}] = retried
		}
	}
	stays := func(c change) bool { return fates[c.rowID()] != removed }
	delivered := slices.DeleteFunc(h.rows, func(c change) bool {
		return c.deliverable() && failed[c.Key] || stays(c) && (h.retry != nil || !c.Claimed)
	})
	h.rows = slices.DeleteFunc(slices.Clone(delivered), stays)
	return delivered, nil
}

func (r row) rowID() rowID { return rowID{r.cursor(), r.ID} }
