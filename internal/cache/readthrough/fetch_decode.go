package readthrough

import (
	"context"
	"errors"
	"fmt"

	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/send"
)

// interpret decodes a flight's reply and sets its next step. The returned outcome is valid if that step is finish. A
// value that does not decode or has expired counts as missing, so that a load replaces it. So does a not-found
// result from before a crash.
func (fr *Fetcher) interpret(ctx context.Context, f *Fetch, followed bool) (o outcome) {
	in := fr.stepInputOf(f)
	o.reply, o.followed = &f.reply, followed
	switch f.reply.State {
	case l2.Held:
		o.value, o.expired, o.err = fr.decode(ctx, f)
		in.usable = o.err == nil && !o.expired
		if fr.plan.rules.loading == forRefresh { // it loads only a value that is due, and leaves any other to readers
			in.usable = o.err != nil || !fr.L1.due(f.key, &f.reply)
			if !in.usable {
				f.previous = o.value
			}
		}
	case l2.Negative:
		restored := fr.isRestoredAbsence(ctx, f)
		if restored && !fr.plan.trustsRedis() {
			in.reply, o.err = l2.Missing, errs.ErrNotFound
			fr.plan.count(&fr.Counts.RemoteMisses)
			break
		}
		f.entry.NoStore = restored // in L1, it would also answer the reads that have a loader
		o.absent, o.err = true, errs.ErrNotFound
		fr.plan.count(&fr.Counts.RemoteNegatives)
	case l2.Missing:
		o.err = errs.ErrNotFound
		fr.plan.count(&fr.Counts.RemoteMisses)
	case l2.Refused:
		o.err, o.failure.kind = f.reply.Err, wrongType
		fr.plan.count(&fr.Counts.RemoteErrors)
	case l2.Unavailable:
		if send.Expired(ctx) {
			o.err = contextError(ctx)
			in.cutOff, in.closed = true, errors.Is(o.err, errs.ErrClosed)
		} else {
			fr.plan.count(&fr.Counts.RemoteErrors)
		}
	}
	f.step = nextStep(in)
	if fr.plan.rules.noLoad && f.step == finish {
		o = fr.endNoLoad(o)
	}
	if f.step == finish && o.err == nil && f.reply.State != l2.Held {
		o.err = fr.unanswered(&f.reply)
	}
	return o
}

// decode returns the value in a flight's reply, and sets the flight's expiry settings. It returns an expired value too,
// which answers a read that trusts Redis. So does a value whose stamp is outdated.
func (fr *Fetcher) decode(ctx context.Context, f *Fetch) (value erased.Value, expired bool, err error) {
	outdated := fr.checkStamp(ctx, f)
	if outdated != nil && !fr.plan.trustsRedis() {
		fr.plan.count(&fr.Counts.RemoteMisses)
		return erased.Value{}, false, outdated
	}
	value, err = fr.Codec.Decode(f.reply.Data)
	if err != nil {
		fr.countUndecoded(err)
		if fr.plan.foreground || fr.plan.rules.loading == forWriter {
			err = fr.Codec.Report(ctx, f.key, f.reply.Data, err)
		}
		return erased.Value{}, false, err
	}
	f.clip(value)
	// A refresh leaves expired values to readers.
	rejectsExpired := !fr.plan.trustsRedis() && fr.plan.rules.loading != forRefresh
	if fr.plan.rules.fillsL1 || rejectsExpired {
		f.entry, expired = fr.Expiry.OfFetched(f.key, value)
	}
	if outdated != nil { // in L1, it would also answer the reads that have a loader
		f.entry.NoStore, expired = true, true
	}
	if expired && rejectsExpired {
		fr.plan.count(&fr.Counts.RemoteMisses)
	} else {
		fr.plan.count(&fr.Counts.RemoteHits)
	}
	return value, expired, nil
}

// unanswered returns the error for a read without a loader, if Redis has failed or was not asked.
func (fr *Fetcher) unanswered(reply *l2.Reply) error {
	if reply.State == l2.Unavailable {
		return fr.Unavailable(fr.Keys.Cache, reply.Err)
	}
	return fmt.Errorf("%w: cache %q: Redis was not asked or did not know, nothing is in L1, and there is no loader",
		errs.ErrUnavailable, fr.Keys.Cache)
}

// countUndecoded counts a fetch whose value did not decode. A value of another Config.Version counts as a miss, and any
// other as an error.
func (fr *Fetcher) countUndecoded(err error) {
	if errs.Failure(err) == nil {
		fr.plan.count(&fr.Counts.RemoteMisses)
	} else {
		fr.plan.count(&fr.Counts.RemoteErrors)
	}
}

// endNoLoad turns a reply that has neither an answer nor a failure into ErrNotCached.
func (fr *Fetcher) endNoLoad(o outcome) outcome {
	switch o.reply.State {
	case l2.Missing, l2.NoRedis:
	case l2.Leased:
		fr.plan.count(&fr.Counts.RemoteMisses) // other reads count the fetch that follows the lease
	case l2.Negative:
		if o.absent {
			return o
		}
	case l2.Held:
		isOtherVersion := errors.Is(o.err, errs.ErrNotFound)
		if !o.expired && !isOtherVersion {
			return o
		}
	default:
		return o
	}
	return outcome{reply: o.reply, err: errs.ErrNotCached, failure: failure{kind: uncached}}
}
