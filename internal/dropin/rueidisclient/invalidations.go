package rueidisclient

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/base/ratelimit"
	"github.com/go-nearcache/nearcache/internal/base/usercode"
	"github.com/go-nearcache/nearcache/internal/dropin"
	"github.com/go-nearcache/nearcache/internal/wire/rueidismsg"
)

// Invalidations calls ClientOption.OnInvalidations on its own goroutine. The tracking connection must not wait for the
// callback, which may read through the client. A nil Invalidations does nothing.
type Invalidations struct {
	callback func([]rueidis.RedisMessage)
	logger   *slog.Logger
	logLimit ratelimit.Limit

	// ownTracking is set if ClientTrackingOptions has OPTOUT or BCAST. The data connections then turn on tracking
	// themselves, as in rueidis, and the callback gets their invalidations. Otherwise it gets those of nearcache's
	// tracking connection.
	ownTracking bool
	optionErr   error // why ClientTrackingOptions cannot be obeyed

	mu         sync.Mutex
	keys       []rueidis.RedisMessage // changed since the last call
	everything bool                   // any key may have changed since the last call
	running    bool                   // a goroutine is in run
	closed     bool
}

// maxQueuedKeys limits the keys that wait for the callback. Beyond the limit, the callback gets nil, which means that
// any key may have changed.
const maxQueuedKeys = 1 << 16

// TakeInvalidations takes the callback OnInvalidations out of the option, and returns nil if there is none. The data
// connections normally do not track, so rueidis would call it only when a connection ends. With OPTOUT or BCAST they do
// track, and evict is called for each of their keys before the callback gets it.
func TakeInvalidations(option *rueidis.ClientOption, logger *slog.Logger, evict func(key string)) *Invalidations {
	if option.OnInvalidations == nil {
		return nil
	}
	i := &Invalidations{
		callback:    option.OnInvalidations,
		logger:      logger,
		ownTracking: tracksReads(option.ClientTrackingOptions),
		optionErr:   checkTrackingOptions(option.ClientTrackingOptions),
	}
	option.OnInvalidations = nil
	if !i.ownTracking || i.optionErr != nil {
		return i
	}
	option.DisableCache = false // rueidis enables tracking only if its own cache is on
	option.NewCacheStoreFn = func(rueidis.CacheStoreOption) rueidis.CacheStore { return noStore{} }
	option.OnInvalidations = func(keys []rueidis.RedisMessage) {
		for _, message := range keys {
			if key, err := message.ToString(); err == nil {
				evict(key) // the callback may read the key before the tracking connection invalidates it
			}
		}
		i.enqueue(keys...)
	}
	return i
}

// tracksReads reports whether these CLIENT TRACKING options make Redis track more keys than those that DoCache reads.
func tracksReads(options []string) bool {
	return dropin.HasOption(options, "OPTOUT") || dropin.HasOption(options, "BCAST")
}

// checkTrackingOptions refuses options with which OnInvalidations would get other keys than with rueidis.
func checkTrackingOptions(options []string) error {
	refused := func(rule string) error {
		return errs.Option("Redis.ClientTrackingOptions", fmt.Sprintf("%q", options), rule)
	}
	switch {
	case dropin.HasOption(options, "REDIRECT"):
		return refused("must not have REDIRECT, which keeps invalidations from Redis.OnInvalidations: " +
			"leave one of the two out")
	case dropin.HasOption(options, "NOLOOP") && !tracksReads(options):
		return refused("cannot have NOLOOP alone: the tracking connection also gets this node's own writes: " +
			"add OPTOUT, or leave NOLOOP out")
	}
	return nil
}

// check returns why the callback cannot get the invalidations that the options ask for, or nil.
func (i *Invalidations) check() error {
	if i == nil {
		return nil
	}
	return i.optionErr
}

// keyChanged queues an invalidation from the tracking connection for the callback, unless ownTracking is set.
func (i *Invalidations) keyChanged(key string) {
	switch {
	case i == nil || i.ownTracking:
	case rueidismsg.Check() != nil: // with an unknown rueidis, a message with the key cannot be built
		i.flushed()
	default:
		i.enqueue(rueidismsg.String(key))
	}
}

// flushed reports that any key may have changed.
func (i *Invalidations) flushed() {
	if i != nil {
		i.enqueue()
	}
}

// close calls the callback a last time, with nil, to wake any code that waits for an invalidation.
func (i *Invalidations) close() {
	if i == nil {
		return
	}
	i.flushed()
	i.mu.Lock()
	defer i.mu.Unlock()
	i.closed = true
}

// enqueue queues keys for the callback. An empty list means that any key may have changed, as in rueidis.
func (i *Invalidations) enqueue(keys ...rueidis.RedisMessage) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.keys = append(i.keys, keys...)
	if i.everything || len(keys) == 0 || len(i.keys) > maxQueuedKeys {
		i.keys, i.everything = nil, true
	}
	if !i.running && !i.closed {
		i.running = true
		go i.run()
	}
}

// dequeue returns the keys for the next call of the callback. If ok is false, the queue is empty and run must return.
func (i *Invalidations) dequeue() (keys []rueidis.RedisMessage, ok bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	keys = i.keys
	i.running = i.everything || len(keys) > 0
	i.keys, i.everything = nil, false
	return keys, i.running
}

// run calls the callback until the queue is empty.
func (i *Invalidations) run() {
	for {
		keys, ok := i.dequeue()
		if !ok {
			return
		}
		failure := usercode.Run(func() { i.callback(keys) })
		if failure != nil && i.logLimit.Allow(time.Second) {
			i.logger.ErrorContext(usercode.Advice(context.Background()), "nearcache: Redis.OnInvalidations failed",
				slog.String("error", failure.Summary()), slog.String("stack", string(failure.Stack)))
		}
	}
}

// noStore is a rueidis.CacheStore that caches nothing.
type noStore struct{}

func (noStore) Flight(string, string, time.Duration, time.Time) (rueidis.RedisMessage, rueidis.CacheEntry) {
	return rueidis.RedisMessage{}, nil
}
func (noStore) Update(_, _ string, message rueidis.RedisMessage) int64 { return message.CachePXAT() }
func (noStore) Cancel(string, string, error)                           {}
func (noStore) Delete([]rueidis.RedisMessage)                          {}
func (noStore) Close(error)                                            {}
