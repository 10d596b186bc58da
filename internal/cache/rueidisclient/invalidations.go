package rueidisclient

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/cache/cmdinfo"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/ratelimit"
	"github.com/go-nearcache/nearcache/internal/redis/rueidismsg"
	"github.com/go-nearcache/nearcache/internal/usercode"
)

// Invalidations call ClientOption.OnInvalidations, on a goroutine of its own: a link must not wait for it, and the function may read through the client.
type Invalidations struct {
	call   func([]rueidis.RedisMessage)
	logger *slog.Logger
	log    ratelimit.Limit

	// ownTracking: the data connections track for themselves, as rueidis's options ask, and tell of what was read on them. Otherwise the link tells of every
	// key under the client's prefixes.
	ownTracking bool

	refused error // why the options cannot be obeyed

	mu         sync.Mutex
	keys       []rueidis.RedisMessage // changed since the last call
	everything bool                   // anything may have changed since then
	running    bool
	closed     bool
}

// mostAnnounced is how many keys may wait for the function. More are told as rueidis tells of a flush.
const mostAnnounced = 1 << 16

// TakeInvalidations takes OnInvalidations over from rueidis, which would call it at the end of each connection and at no other time, as its own tracking is off. It
// returns nil if nobody wants to hear of them. changed is told of a key before the function is.
func TakeInvalidations(option *rueidis.ClientOption, logger *slog.Logger, changed func(key string)) *Invalidations {
	if option.OnInvalidations == nil {
		return nil
	}
	a := &Invalidations{call: option.OnInvalidations, logger: logger, ownTracking: tracksReads(option.ClientTrackingOptions), refused: checkTrackingOptions(option.ClientTrackingOptions)}
	option.OnInvalidations = nil
	if !a.ownTracking || a.refused != nil {
		return a
	}
	option.DisableCache = false // no tracking otherwise
	option.NewCacheStoreFn = func(rueidis.CacheStoreOption) rueidis.CacheStore { return noStore{} }
	option.OnInvalidations = func(keys []rueidis.RedisMessage) {
		for _, message := range keys {
			if key, err := message.ToString(); err == nil {
				changed(key) // the function may read the key, and the link may be later
			}
		}
		a.tell(keys...)
	}
	return a
}

// tracksReads reports whether rueidis tracks more than what DoCache reads.
func tracksReads(options []string) bool {
	return cmdinfo.HasOption(options, "OPTOUT") || cmdinfo.HasOption(options, "BCAST")
}

// checkTrackingOptions returns an error for options with which OnInvalidations cannot be told what it would be told by rueidis. Without OnInvalidations
// they are about rueidis's own cache alone, which L1 replaces.
func checkTrackingOptions(options []string) error {
	refused := func(rule string) error {
		return errs.Option("Redis.ClientTrackingOptions", fmt.Sprintf("%q", options), rule)
	}
	switch {
	case cmdinfo.HasOption(options, "REDIRECT"):
		return refused("must not have REDIRECT, which keeps invalidations from Redis.OnInvalidations: leave one of the two out")
	case cmdinfo.HasOption(options, "NOLOOP") && !tracksReads(options):
		return refused("cannot have NOLOOP alone: the tracking connection also gets this node's own writes: add OPTOUT, or leave NOLOOP out")
	}
	return nil
}

// keyChanged reports an invalidation from the tracking connection.
func (a *Invalidations) keyChanged(key string) {
	if rueidismsg.Check() != nil { // no message can name the key
		a.tell()
		return
	}
	a.tell(rueidismsg.String(key))
}

// tell has the function told of keys or, without any, that anything may have changed.
func (a *Invalidations) tell(keys ...rueidis.RedisMessage) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.keys = append(a.keys, keys...)
	if a.everything = a.everything || len(keys) == 0 || len(a.keys) > mostAnnounced; a.everything {
		a.keys = nil
	}
	if !a.running && !a.closed {
		a.running = true
		go a.run()
	}
}

// close tells a last time that anything may have changed: whoever waits for an announcement waits in vain.
func (a *Invalidations) close() {
	a.tell()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
}

// run calls the function until nothing is left to tell.
func (a *Invalidations) run() {
	for {
		a.mu.Lock()
		keys, everything := a.keys, a.everything
		a.keys, a.everything = nil, false
		a.running = everything || len(keys) > 0
		a.mu.Unlock()
		if !everything && len(keys) == 0 {
			return
		}
		if ending := usercode.Run(func() { a.call(keys) }); ending != nil && a.log.Allow(time.Second) {
			a.logger.ErrorContext(usercode.Advice(context.Background()),
				"nearcache: Redis.OnInvalidations failed", slog.String("error", ending.Summary()), slog.String("stack", string(ending.Stack)))
		}
	}
}

// noStore keeps nothing: L1 answers before rueidis would ask it.
type noStore struct{}

func (noStore) Flight(string, string, time.Duration, time.Time) (message rueidis.RedisMessage, none rueidis.CacheEntry) {
	return message, nil
}
func (noStore) Update(_, _ string, message rueidis.RedisMessage) int64 { return message.CachePXAT() }
func (noStore) Cancel(string, string, error)                           {}
func (noStore) Delete([]rueidis.RedisMessage)                          {}
func (noStore) Close(error)                                            {}
