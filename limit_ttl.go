package nearcache

import (
	"context"
	"reflect"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/keycodec"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
)

// LimitTTL lets a loader cache its result for key for at most d, for example to obey an upstream's max-age. Pass the
// context and the key that the loader has received, as a string or as a typed key (see [Keyed]). With any other context
// or key, LimitTTL does nothing. It may be called from any goroutine until the loader returns.
//
// LimitTTL only shortens the TTL that would apply: that of Config.Entry, Config.TTL or Config.NegativeTTL. The shortest
// of several calls wins. Jitter, refreshes and FailSafe work from the shortened TTL, so StaleWhileRevalidate and
// FailSafe may still serve the value afterwards.
//
// If d is below 1 ms, nothing stores the result, and a refresh deletes the value that it would have replaced. The
// loading node drops its last good value. The result is still shared with the readers that wait for the load, so put
// the user into the key of a private response.
//
// A limit belongs to one key of one loader call, and is not stored. Set, Touch and Update ignore it, and so does an
// outer loader that reads the item. A refresh through Config.Load does not know the limit of a GetFunc's loader.
//
// A cache warns once of a key that its loader was not asked for, and of a positive d below 1 ms.
func LimitTTL[K comparable](ctx context.Context, key K, d time.Duration) {
	var text string // stays empty for an invalid key, which no loader is asked for
	if keycodec.CheckType(reflect.TypeFor[K](), true) == nil {
		text, _ = keycodec.Format(key)
	}
	readthrough.LimitTTL(ctx, text, d)
}
