package readthrough

// refreshFetched starts a background refresh if a fetched value is already close to its expiry. Background reads start
// none, except in the cache of tag generations. A refresh that must run inside the call is left to appendFetched.
func (fr *Fetcher) refreshFetched(f *Fetch) {
	// The refill after a reconnect has no reader, but must extend the TTLs of tag generations too. With per-key
	// tracking, Redis remembers each node that has fetched a key until the key is written. Extending the TTL is such a
	// write, and keeps these records from piling up.
	wanted := fr.readerRefreshes() || fr.Extends
	if !wanted || !fr.L1.due(f.key, &f.reply) || !fr.refreshes(fr.plan.own) {
		return
	}
	item := DueItem{f.key, f.Key, fr.L1.refreshAt(f.key, &f.reply)}
	if fr.L1.refreshesInCall() {
		f.dueSince.Store(int64(item.Since))
	} else if fr.Refresher.MarkPending(item) {
		fr.Refresher.Schedule(fr.caller.borrow(), []DueItem{item}, fr.plan.own)
	}
}

// readerRefreshes reports whether this is a user's read that starts the refresh of a fetched item.
func (fr *Fetcher) readerRefreshes() bool {
	hasReader := fr.plan.foreground && fr.plan.origin == nil
	return hasReader && fr.plan.rules.fillsL1 && fr.Refresher != nil && fr.refreshes(fr.plan.own)
}
