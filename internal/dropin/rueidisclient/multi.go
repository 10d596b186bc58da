package rueidisclient

import (
	"context"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/dropin"
)

// A batch collects the reads of one call that L1 did not answer.
type batch struct {
	toSend []remoteRead // the reads that this call sends
	joined []remoteRead // the reads that share another call's round trip
	// keys has the keys of those reads. A later read of the same key skips L1, whose reply could be older.
	keys map[string]bool
}

// add adds a read that L1 did not answer to the batch. It fails if ctx has ended.
func (r *Client) add(ctx context.Context, b *batch, read remoteRead, q *dropin.Query) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	key := read.key()
	cacheable := read.ttl > 0 && r.replies.Tracks(key) && dropin.DescribeCommand(read.parts).Is(dropin.Cacheable)
	joined := false
	if cacheable {
		joined = r.joinOrLead(&read, q)
	} else {
		r.replies.CountUncached(1)
		read.checksRole = q.Bounded && watermarkTooOld(r.servers.Of("", key), q)
	}
	if joined {
		b.joined = append(b.joined, read)
	} else {
		b.toSend = append(b.toSend, read)
	}
	return nil
}

// flush sends the reads of a batch, stores their results, and empties the batch. It finishes the reads that this call
// sends before it waits for those that it shares with other calls. Otherwise two calls could wait for each other.
func (r *Client) flush(ctx context.Context, b *batch, q *dropin.Query, results []rueidis.RedisResult) {
	if len(b.toSend) > 0 {
		r.fetch(ctx, b.toSend)
	}
	for _, read := range b.toSend {
		results[read.index] = read.result
	}
	for _, read := range b.joined {
		results[read.index] = r.follow(ctx, read, q)
	}
	*b = batch{}
}

// abandon ends the reads of a batch that a panic has left unfinished, so that other callers who share them do not hang.
func (r *Client) abandon(b *batch) {
	for i := range b.toSend {
		r.finish(&b.toSend[i])
	}
}

// DoMultiCache answers commands from L1, and sends the others in one round trip per server. A command with several
// keys, which rueidis refuses here, takes its own round trip.
func (r *Client) DoMultiCache(ctx context.Context, multi ...rueidis.CacheableTTL) []rueidis.RedisResult {
	if len(multi) == 0 {
		return nil
	}
	if r.uncached {
		r.replies.CountUncached(len(multi))
		return r.passThrough.DoMultiCache(ctx, multi...)
	}
	began := orderedStart()
	results, hits := r.readAll(ctx, multi)
	if hits == len(multi) {
		return results
	}
	attempt := func(some []rueidis.CacheableTTL) []rueidis.RedisResult {
		again, _ := r.readAll(ctx, some)
		return again
	}
	results = r.retries.continueMultiCache(ctx, multi, results, attempt)
	for i := range results {
		results[i] = r.orStale(ctx, multi[i].Cmd, multi[i].TTL, began, results[i])
	}
	return results
}

// readAll is one attempt of DoMultiCache. hits counts the commands with one key that L1 has answered.
func (r *Client) readAll(ctx context.Context, multi []rueidis.CacheableTTL) (results []rueidis.RedisResult, hits int) {
	q := r.replies.Query(ctx, -1)
	results = make([]rueidis.RedisResult, len(multi))
	if q.Inputs != nil {
		defer endRecording(r.record(&q, multi...), results...)
	}
	var b batch
	defer r.abandon(&b)
	for i := range multi {
		parts := multi[i].Cmd.Commands()
		at := dropin.KeyAt(parts)
		if at == 0 {
			r.flush(ctx, &b, &q, results)
			results[i] = r.readMultiKey(ctx, multi[i].Cmd, multi[i].TTL)
			continue
		}
		var reply *dropin.CachedReply
		var err error
		if !b.keys[parts[at]] {
			reply, err = r.replies.Lookup(ctx, parts, at, multi[i].TTL, &q)
		}
		if reply != nil {
			results[i] = rueidis.NewResult(reply.MessageFor(parts, multi[i].TTL), nil)
			hits++
			continue
		}
		if err == nil {
			err = r.add(ctx, &b, remoteRead{parts: parts, at: at, ttl: multi[i].TTL, index: i}, &q)
		}
		if err != nil {
			results[i] = rueidis.NewErrorResult(err)
		} else if i+1 < len(multi) {
			lists.Put(&b.keys, parts[at], true)
		}
	}
	r.flush(ctx, &b, &q, results)
	return results, hits
}
