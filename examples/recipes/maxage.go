package recipes

import (
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache"
)

// ObeyMaxAge caches an HTTP upstream's response for as long as its headers allow. Call it in the loader, with the
// loader's context and key. Config.TTL is both the default and the maximum. ObeyMaxAge ignores Expires and Vary.
//
// Let the loader return a 5xx response as an error. As a value, it would displace the last good value of FailSafe.
//
// Concurrent readers share even a private response, so put the user into the key if the response depends on the user.
func ObeyMaxAge(ctx context.Context, key string, header http.Header) {
	seconds := func(text string) time.Duration {
		d, _ := time.ParseDuration(strings.Trim(text, `"`) + "s") // 0 if it is missing or invalid
		return max(d, 0)
	}
	directives := strings.ToLower(strings.Join(header.Values("Cache-Control"), ","))
	lifetime := "max-age"
	if strings.Contains(directives, "s-maxage=") {
		lifetime = "s-maxage" // overrides max-age in a shared cache
	}
	for directive := range strings.SplitSeq(directives, ",") {
		switch name, value, _ := strings.Cut(strings.TrimSpace(directive), "="); name {
		case lifetime:
			nearcache.LimitTTL(ctx, key, seconds(value)-seconds(header.Get("Age")))
		case "no-store", "no-cache", "private":
			nearcache.LimitTTL(ctx, key, 0) // return the response, but do not store it
		}
	}
}
