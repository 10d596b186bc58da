package readthrough

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/reqctx"
	"github.com/go-nearcache/nearcache/localcache"
)

// A DueItem was read in its refresh window.
type DueItem struct {
	Key   string
	Hash  localcache.Key
	Since localcache.Instant // when the window opened
}

// A Refresher schedules refreshes. load is the reader's own loader, or nil.
type Refresher interface {
	// Claim reports whether the item needs a refresh. If so, the caller must pass it to Schedule or Run.
	Claim(DueItem) bool

	// Schedule refreshes items in the background. It only gives up their claims if the loader would need more of the
	// request than its copies.
	Schedule(request *reqctx.Request, items []DueItem, load Loader)

	// Run refreshes items inside the reader's call.
	Run(ctx context.Context, items []DueItem, load Loader)
}

// refreshes reports whether a reader can start a refresh. A cache that only GetFunc loads needs the reader's loader.
func (p *Pipeline) refreshes(caller Loader) bool {
	return caller != nil || p.Loads() || p.Extends
}

// appendDue adds a hit to a list if it should start a refresh.
func appendDue(due []DueItem, l Lookup, q Query) []DueItem {
	if l.Found.due(q.Began) && !l.Found.Unstored && q.flags&(storeless|Optional) == 0 {
		return append(due, DueItem{l.Key, l.Hash, l.Found.at})
	}
	return due
}

// refreshHit starts the refresh of a hit if it is due.
func (p *Pipeline) refreshHit(ctx context.Context, l Lookup, q Query, caller Loader) {
	due := appendDue(make([]DueItem, 0, 1), l, q)
	p.refreshInCall(ctx, p.refreshHits(ctx, due, caller), caller)
}

// refreshHits starts the background refresh of a reader's hits. It returns them instead if their load must end with
// the reader's call. A hit makes no query on the reader's transaction or connection.
func (p *Pipeline) refreshHits(ctx context.Context, due []DueItem, caller Loader) (inCall []DueItem) {
	if len(due) == 0 || !p.refreshes(caller) {
		return nil
	}
	claimed := lists.Filter(due, p.Refresher.Claim)
	if len(claimed) == 0 {
		return nil
	}
	request := p.borrowForRefresh(ctx, caller)
	defer request.Leave()
	p.Refresher.Schedule(request, claimed, caller)
	if !p.Contexts.Detached() && request.Scoped() && !request.UsesConnection() {
		return claimed
	}
	return nil
}

// borrowForRefresh returns the request of a reader that starts a refresh.
func (p *Pipeline) borrowForRefresh(ctx context.Context, caller Loader) *reqctx.Request {
	request := p.Contexts.Borrow(ctx)
	if p.LoadMany != nil && caller == nil {
		request.ForBatch()
	}
	return request
}

// refreshInCall makes a reader that has all its answers wait for one loader call. Later readers refresh the rest.
func (p *Pipeline) refreshInCall(ctx context.Context, due []DueItem, caller Loader) {
	limit := 1
	if p.LoadMany != nil {
		limit = MaxBatch
	}
	var claimed []DueItem
	for _, item := range due {
		if len(claimed) < limit && p.Refresher.Claim(item) {
			claimed = append(claimed, item)
		}
	}
	if len(claimed) > 0 {
		p.Refresher.Run(ctx, claimed, caller)
	}
}

// refreshFetched starts a background refresh if a fetched value is already due.
func (r *read) refreshFetched(f *flight) {
	fs := &f.Data
	hasReader := r.plan.foreground && r.plan.origin == nil
	wanted := hasReader || r.Extends // a refill also adds a registration, which only the extension ends
	if !wanted || !r.due(fs.key, &fs.reply) || !r.refreshes(r.plan.caller) {
		return
	}
	if item := (DueItem{fs.key, f.Key, r.refreshAt(fs.key, &fs.reply)}); r.Refresher.Claim(item) {
		r.Refresher.Schedule(r.borrow(), []DueItem{item}, r.plan.caller)
	}
}
