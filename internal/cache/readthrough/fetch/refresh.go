package fetch

import "github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"

// refreshFetched starts a background refresh if a fetched value is already close to its expiry. Background reads start
// none, except in the cache of tag generations. A refresh that must run inside the call is left to the reader:
// see appendFetched in readthrough/refresh.go.
func (fr *Fetcher) refreshFetched(f *Fetch) {
	// The refill after a reconnect has no reader, but must extend the TTLs of tag generations too. With per-key
	// tracking, Redis remembers each node that has fetched a key until the key is written. Extending the TTL is such a
	// write, and keeps these records from piling up.
	wanted := fr.readerRefreshes() || fr.Extends
	if !wanted || !fr.L1.Due(f.ItemKey, &f.Reply) || !fr.Refreshes(fr.plan.Own) {
		return
	}
	item := miss.DueItem{Key: f.ItemKey, Hash: f.Key, Since: fr.L1.RefreshAt(f.ItemKey, &f.Reply)}
	if fr.L1.RefreshesInCall() {
		f.DueSince.Store(int64(item.Since))
	} else if fr.Refresher.MarkPending(item) {
		fr.Refresher.Schedule(fr.caller.Borrow(), []miss.DueItem{item}, fr.plan.Own)
	}
}

// readerRefreshes reports whether this is a user's read that starts the refresh of a fetched item.
func (fr *Fetcher) readerRefreshes() bool {
	hasReader := fr.plan.Foreground && fr.plan.Origin == nil
	return hasReader && fr.plan.Rules.FillsL1 && fr.Refresher != nil && fr.Refreshes(fr.plan.Own)
}
