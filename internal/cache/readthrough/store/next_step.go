package store

import (
	"context"
	"slices"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough/fetch"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// A Step is what an attempt does after its try for a lease.
type Step uint8

// These are the steps after a try for a lease.
const (
	LoadLeased    Step = iota // load, and store the result in Redis
	LoadUnleased              // load without a lease, because Redis has failed or the flight may wait no longer
	LoadWithBatch             // load without a lease, because the batch calls its loader anyway
	AwaitHolder               // wait for the lease in the key, and then fetch again
	ResolveReply              // treat the reply to the lease as the reply to the skipped fetch
	FailUnleased              // fail, because an update or a refresh cannot go on without a lease
)

// leaseInput is what stepAfterLease decides from. If neither leased nor lost is set, the attempt has a NoLeaseReason.
type leaseInput struct {
	leased     bool
	lost       bool // another lease or a value has reached the key first
	refused    bool // Redis is reachable, but refuses writes
	skipped    fetch.Skipped
	cutOff     bool // the context of the lease has ended
	joinsBatch bool // see flight/batch_linger.go
	shared     bool // see Rules.Shared
}

// stepAfterLease decides what an attempt does after SET NX.
func stepAfterLease(in leaseInput) Step {
	// If Redis refuses only writes, it can still answer the fetch that the flight has skipped. The wait makes that
	// fetch.
	mayHoldValue := in.lost || in.skipped == fetch.KnownMiss && in.refused
	switch {
	case in.leased:
		return LoadLeased
	case in.skipped == fetch.PredictedMiss:
		return ResolveReply
	case mayHoldValue && in.joinsBatch:
		return LoadWithBatch
	case mayHoldValue:
		return AwaitHolder
	case in.cutOff:
		return AwaitHolder // that wait ends at once, with the context's error
	case in.shared:
		return LoadUnleased
	}
	return FailUnleased
}

// NextStep returns the step that follows an attempt's try for a lease. joinsBatch means that the attempt does not
// wait for another lease, but shares its batch's loader call.
func (st *Storer) NextStep(ctx context.Context, a *Attempt, joinsBatch bool) Step {
	step := stepAfterLease(leaseInput{
		leased:     a.leased(),
		lost:       a.lostLease(),
		refused:    a.forgoesLease() && refusedByRedis(a.NoLeaseReason),
		skipped:    a.Skipped,
		cutOff:     ctx.Err() != nil,
		joinsBatch: joinsBatch,
		shared:     st.plan.Rules.Shared(),
	})
	if step == LoadWithBatch {
		a.NoLeaseReason = fetch.ErrLeased
	}
	return step
}

// AnyLoads reports whether the loader is called anyway, because an attempt has not lost its lease to another.
func AnyLoads(attempts []*Attempt) bool {
	return slices.ContainsFunc(attempts, func(a *Attempt) bool { return !a.lostLease() })
}

// refusedByRedis reports whether Redis is reachable but refuses writes: it has answered this lease, or a recent write,
// with an error.
func refusedByRedis(reason error) bool { return reply.IsError(reason) || send.NeedsOperator(reason) }
