package dropin

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/cache/cmdinfo"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/cache/readpolicy"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/redis/touch"
	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Config connects the drop-in client to its node. Every field is required, unless it says otherwise.
type Config struct {
	Servers       *servers.Pool
	Remote        *l2.Store
	Rules         *readpolicy.Rules
	Touch         *touch.Reporter
	Invalidations *Invalidations // nil without ClientOption.OnInvalidations
	Name          string         // in the statistics of L1
	MaxBytes      int64          // of L1
	Unordered     bool           // synchronizing commands do not order later reads
	Exempt        []string       // nor do those whose keys or channel have these prefixes; may be empty
	DisableRetry  bool           // as the user has set it in rueidis.ClientOption

	FlushLocal func(servers.FlushReason)                 // empties all caches of the node
	Owner      interface{ Close(context.Context) error } // the nearcache client
}

// Client is a rueidis.Client on the servers of a node, which answers DoCache and DoMultiCache from L1.
type Client struct {
	writeThrough // the commands that L1 does not answer

	config    Config
	view      *localcache.View[*entry]
	staleness time.Duration
	touch     *touch.Reporter

	bypassesL1, storesNothing atomic.Bool // see SetBypass

	order
	fences       fences
	witnesses    witnesses
	wrapFence    atomic.Pointer[func(context.Context, Fence) error] // see WrapFence
	reader       readpolicy.Reader[*entry]
	flights      inflight.Table[flightResult]
	admission    admission
	counts       replyCounts
	fieldSupport fieldSupport
	itemSize     send.ItemSize // of the replies
}

// New fails if this version of rueidis is not known, or if the options ask for invalidations that cannot be had.
func New(config Config) (*Client, error) {
	if !layoutKnown() {
		return nil, errLayout
	}
	if i := config.Invalidations; i != nil && i.refused != nil {
		return nil, i.refused
	}
	for _, prefix := range config.Servers.Prefixes {
		if strings.Contains(prefix, "*") {
			config.Servers.Logger.WarnContext(usercode.Advice(context.Background()),
				"nearcache: a prefix is not a pattern, so its * matches only itself: give the literal beginning of the keys", slog.String("prefix", prefix))
		}
	}
	view := localcache.NewView[*entry](config.Servers.Local, config.Name)
	r := &Client{
		config:    config,
		view:      view,
		flights:   inflight.Table[flightResult]{View: view},
		reader:    readpolicy.Reader[*entry]{Rules: config.Rules, View: view},
		staleness: config.Servers.MaxStaleness,
		touch:     config.Touch,
	}
	r.writeThrough = writeThrough{Client: config.Servers.Client, cache: r}
	r.admission.allocate(config.Servers.Local, config.MaxBytes)
	r.fences.open()
	return r, nil
}

// Owner returns Config.Owner.
func (r *Client) Owner() any { return r.config.Owner }

// replyCounts are counted off the path of a hit.
type replyCounts struct {
	refused           atomic.Uint64 // the view counted a hit, but the entry did not answer
	ordered           atomic.Uint64 // refused because of the barrier
	misses, uncached  atomic.Uint64
	stale, coalesced  atomic.Uint64
	fetched, absent   atomic.Uint64
	announced, unheld atomic.Uint64
}

// countMiss counts a cacheable read that goes to Redis. TTL and PTTL never fill, so they are no misses.
func (r *Client) countMiss(parts []string) {
	if cmdinfo.TTLUnit(parts) != 0 {
		r.counts.uncached.Add(1)
	} else {
		r.counts.misses.Add(1)
	}
}

// CountReply counts the reply to a miss.
func (r *Client) CountReply(absent bool) {
	if absent {
		r.counts.absent.Add(1)
	} else {
		r.counts.fetched.Add(1)
	}
}

// DoCache answers from L1, or else from Redis.
func (r *Client) DoCache(ctx context.Context, command rueidis.Cacheable, ttl time.Duration) rueidis.RedisResult {
	parts := command.Commands()
	at := cmdinfo.KeyAt(parts)
	nested := inflight.AnyCall() && inflight.CallOf(ctx) != nil
	if nested && inflight.InputsOf(ctx) != nil {
		return r.DoMultiCache(ctx, rueidis.CT(command, ttl))[0] // which records it
	}
	if at != 0 && !nested {
		if reply := r.hit(parts, at, forever); reply != nil {
			return rueidis.NewResult(reply.message, nil)
		}
	}
	return r.doCacheWithRetries(ctx, command, at, ttl)
}

// doCacheWithRetries is DoCache without the shortcut of hit. at is the index of the only key, or 0.
// Each attempt starts over: it looks at L1 again, finds the key's current server, and takes a new token.
func (r *Client) doCacheWithRetries(ctx context.Context, command rueidis.Cacheable, at int, ttl time.Duration) rueidis.RedisResult {
	return r.retries().DoCache(ctx, command, func() rueidis.RedisResult {
		if at == 0 {
			return r.doCacheSpecial(ctx, command, ttl)
		}
		q := r.Query(ctx, -1)
		return r.read(ctx, command.Commands(), at, ttl, &q)
	})
}

// hit repeats the hit of lookup for the common case: the default bound, outside a loader. A Query would add a third to the time of a hit.
// confirmed is that of the reader's Witness.
func (r *Client) hit(parts []string, at int, confirmed localcache.Instant) *cachedReply {
	k, now := r.view.Key(parts[at]), localcache.Now()
	notBefore := now.Add(-r.staleness)
	if confirmed < notBefore {
		return nil
	}
	if found, result := r.view.Get(k, now, notBefore); result == localcache.Hit {
		e := *found
		if reply := e.find(parts, at, now); reply != nil && reply.cover.Load() >= r.required(e) && !r.bypassesL1.Load() {
			if !reply.is(wasHit) || r.touch.Wants(&e.lastTouch) {
				r.served(parts[at], k, e, reply)
			}
			return reply
		}
		r.counts.refused.Add(1)
	}
	return nil
}

// read answers a command with the key parts[at].
func (r *Client) read(ctx context.Context, parts []string, at int, ttl time.Duration, q *Query) rueidis.RedisResult {
	reply, err := r.lookup(ctx, parts, at, q)
	switch {
	case reply != nil:
		return rueidis.NewResult(reply.message, nil)
	case err != nil:
		return rueidis.NewErrorResult(err)
	}
	var b batch
	defer r.abandon(&b)
	if err := r.add(ctx, &b, wanted{parts: parts, at: at, ttl: ttl}, q); err != nil {
		return rueidis.NewErrorResult(err)
	}
	var result [1]rueidis.RedisResult
	r.flush(ctx, &b, q, result[:])
	return result[0]
}

// SetBypass makes reads skip L1, or stop filling it.
func (r *Client) SetBypass(l1, stores bool) {
	r.bypassesL1.Store(l1)
	r.storesNothing.Store(stores)
}

// Close closes the owner.
func (r *Client) Close() { _ = r.config.Owner.Close(context.Background()) }

// Invalidate makes L1 forget the replies about a key, and reports whether it held any.
func (r *Client) Invalidate(key string, cause localcache.Cause) (evicted bool) {
	k := r.view.Key(key)
	evicted = r.view.Invalidate(k, cause)
	r.admission.invalidated(k)
	if cause == localcache.Tracking {
		r.counts.announced.Add(1)
		if !evicted {
			r.counts.unheld.Add(1)
		}
	}
	if i := r.config.Invalidations; i != nil && !i.ownTracking && cause == localcache.Tracking {
		i.tell(keyMessage(key)) // after L1 has forgotten it
	}
	return evicted
}

// Flushed is called after L1 has been emptied.
func (r *Client) Flushed(servers.FlushReason) {
	if i := r.config.Invalidations; i != nil {
		i.tell()
	}
}

// Shutdown ends the background work when the node closes.
func (r *Client) Shutdown() {
	r.fences.close()
	r.witnesses.close()
	if i := r.config.Invalidations; i != nil {
		i.close()
	}
}

// Counts are the reads of DoCache and DoMultiCache by what answered them.
type Counts struct{ Hits, Stale, Misses, Bypassed, Uncached, Coalesced, Fetched, Absent, Announced, Unheld uint64 }

// Counts returns them since the client was made.
func (r *Client) Counts() Counts {
	n := &r.counts
	skipped, bypassed := n.refused.Load()+n.stale.Load(), r.reader.Bypassed.Load()
	return Counts{
		Hits:      max(r.view.Lookups().Hits, skipped) - skipped,
		Stale:     n.stale.Load(),
		Misses:    max(n.misses.Load(), bypassed) - bypassed,
		Bypassed:  bypassed,
		Uncached:  n.uncached.Load(),
		Coalesced: n.coalesced.Load(),
		Fetched:   n.fetched.Load(),
		Absent:    n.absent.Load(),
		Announced: n.announced.Load(),
		Unheld:    n.unheld.Load(),
	}
}
