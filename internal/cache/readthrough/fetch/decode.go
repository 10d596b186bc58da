package fetch

import (
	"context"
	"errors"
	"fmt"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/values/erased"
)

// Interpret decodes a flight's reply and sets its next step. The returned outcome is valid if that step is Finish. A
// value that does not decode or has expired counts as missing, so that a load replaces it. So does a not-found
// result from before a crash.
func (fr *Fetcher) Interpret(ctx context.Context, f *Fetch, followed bool) (o miss.Outcome) {
	in := fr.stepInputOf(f)
	o.Reply, o.Followed = &f.Reply, followed
	switch f.Reply.State {
	case l2.Held:
		o.Value, o.Expired, o.Err = fr.decode(ctx, f)
		in.usable = o.Err == nil && !o.Expired
		// A refresh loads only a value that is due, and leaves any other to readers.
		if fr.plan.Rules.Loading == miss.ForRefresh {
			in.usable = o.Err != nil || !fr.L1.Due(f.ItemKey, &f.Reply)
			if !in.usable {
				f.Previous = o.Value
			}
		}
	case l2.Negative:
		restored := fr.isRestoredAbsence(ctx, f)
		if restored && !fr.plan.TrustsRedis() {
			in.reply, o.Err = l2.Missing, errs.ErrNotFound
			fr.plan.Count(&fr.Counts.RemoteMisses)
			break
		}
		f.entry.NoStore = restored // in L1, it would also answer the reads that have a loader
		o.Absent, o.Err = true, errs.ErrNotFound
		fr.plan.Count(&fr.Counts.RemoteNegatives)
	case l2.Missing:
		o.Err = errs.ErrNotFound
		fr.plan.Count(&fr.Counts.RemoteMisses)
	case l2.Refused:
		o.Err, o.Failure.Kind = f.Reply.Err, miss.WrongType
		fr.plan.Count(&fr.Counts.RemoteErrors)
	case l2.Unavailable:
		if send.Expired(ctx) {
			o.Err = miss.ContextError(ctx)
			in.cutOff, in.closed = true, errors.Is(o.Err, errs.ErrClosed)
		} else {
			fr.plan.Count(&fr.Counts.RemoteErrors)
		}
	}
	f.Step = nextStep(in)
	if fr.plan.Rules.NoLoad && f.Step == Finish {
		o = fr.endNoLoad(o)
	}
	if f.Step == Finish && o.Err == nil && f.Reply.State != l2.Held {
		o.Err = fr.unanswered(&f.Reply)
	}
	return o
}

// decode returns the value in a flight's reply, and sets the flight's expiry settings. It returns an expired value too,
// which answers a read that trusts Redis. So does a value whose stamp is outdated.
func (fr *Fetcher) decode(ctx context.Context, f *Fetch) (value erased.Value, expired bool, err error) {
	outdated := fr.checkStamp(ctx, f)
	if outdated != nil && !fr.plan.TrustsRedis() {
		fr.plan.Count(&fr.Counts.RemoteMisses)
		return erased.Value{}, false, outdated
	}
	decoded, err := fr.Codec.DecodeChanged(f.Reply.Data, fr.FormerValue(f))
	if err != nil {
		fr.countUndecoded(err)
		if fr.plan.Foreground || fr.plan.Rules.Loading == miss.ForWriter {
			err = fr.Codec.Report(ctx, f.ItemKey, f.Reply.Data, err)
		}
		return erased.Value{}, false, err
	}
	fr.TakeValue(f, decoded)
	value = decoded.Value
	// A refresh leaves expired values to readers.
	rejectsExpired := !fr.plan.TrustsRedis() && fr.plan.Rules.Loading != miss.ForRefresh
	if fr.plan.Rules.FillsL1 || rejectsExpired {
		f.entry, expired = fr.Expiry.OfFetched(f.ItemKey, value)
	}
	if outdated != nil { // in L1, it would also answer the reads that have a loader
		f.entry.NoStore, expired = true, true
	}
	if expired && rejectsExpired {
		fr.plan.Count(&fr.Counts.RemoteMisses)
	} else {
		fr.plan.Count(&fr.Counts.RemoteHits)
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
		fr.plan.Count(&fr.Counts.RemoteMisses)
	} else {
		fr.plan.Count(&fr.Counts.RemoteErrors)
	}
}

// endNoLoad turns a reply that has neither an answer nor a failure into ErrNotCached.
func (fr *Fetcher) endNoLoad(o miss.Outcome) miss.Outcome {
	switch o.Reply.State {
	case l2.Missing, l2.NoRedis:
	case l2.Leased:
		fr.plan.Count(&fr.Counts.RemoteMisses) // other reads count the fetch that follows the lease
	case l2.Negative:
		if o.Absent {
			return o
		}
	case l2.Held:
		isOtherVersion := errors.Is(o.Err, errs.ErrNotFound)
		if !o.Expired && !isOtherVersion {
			return o
		}
	default:
		return o
	}
	return miss.Outcome{Reply: o.Reply, Err: errs.ErrNotCached, Failure: miss.Failure{Kind: miss.Uncached}}
}
