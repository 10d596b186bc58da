package readthrough

import (
	"context"
	"slices"

	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/send"
)

// A leaseStep is what an attempt does after its try for a lease.
type leaseStep uint8

const (
	loadLeased    leaseStep = iota // load, and store the result in Redis
	loadUnleased                   // load without a lease, because Redis has failed or the flight may wait no longer
	loadWithBatch                  // load without a lease, because the batch calls its loader anyway
	awaitHolder                    // wait for the lease in the key, and then fetch again
	resolveReply                   // treat the reply to the lease as the reply to the skipped fetch
	failUnleased                   // fail, because an update or a refresh cannot go on without a lease
)

// leaseInput is what stepAfterLease decides from. If neither leased nor lost is set, the attempt has a noLeaseReason.
type leaseInput struct {
	leased     bool
	lost       bool // another lease or a value has reached the key first
	refused    bool // Redis is reachable, but refuses writes
	skipped    skippedFetch
	cutOff     bool // the context of the lease has ended
	joinsBatch bool // see joinsBatchUnleased
	shared     bool // see rules.shared
}

// stepAfterLease decides what an attempt does after SET NX.
func stepAfterLease(in leaseInput) leaseStep {
	// If Redis refuses only writes, it can still answer the fetch that the flight has skipped. The wait makes that
	// fetch.
	mayHoldValue := in.lost || in.skipped == knownMiss && in.refused
	switch {
	case in.leased:
		return loadLeased
	case in.skipped == predictedMiss:
		return resolveReply
	case mayHoldValue && in.joinsBatch:
		return loadWithBatch
	case mayHoldValue:
		return awaitHolder
	case in.cutOff:
		return awaitHolder // that wait ends at once, with the context's error
	case in.shared:
		return loadUnleased
	}
	return failUnleased
}

// nextAfterLease returns the step that follows an attempt's try for a lease. joinsBatch means that the attempt does not
// wait for another lease, but shares its batch's loader call.
func (st *Storer) nextAfterLease(ctx context.Context, a *attempt, joinsBatch bool) leaseStep {
	step := stepAfterLease(leaseInput{
		leased:     a.leased(),
		lost:       a.lostLease(),
		refused:    a.forgoesLease() && refusedByRedis(a.noLeaseReason),
		skipped:    a.skipped,
		cutOff:     ctx.Err() != nil,
		joinsBatch: joinsBatch,
		shared:     st.plan.rules.shared(),
	})
	if step == loadWithBatch {
		a.noLeaseReason = errLeased
	}
	return step
}

// anyLoads reports whether the loader is called anyway, because an attempt has not lost its lease to another.
func anyLoads(attempts []*attempt) bool {
	return slices.ContainsFunc(attempts, func(a *attempt) bool { return !a.lostLease() })
}

// refusedByRedis reports whether Redis is reachable but refuses writes: it has answered this lease, or a recent write,
// with an error.
func refusedByRedis(reason error) bool { return reply.IsError(reason) || send.NeedsOperator(reason) }
