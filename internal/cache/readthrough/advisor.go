package readthrough

import (
	"context"
	"log/slog"

	"github.com/go-nearcache/nearcache/internal/usercode"
)

// An Advisor logs warnings about one cache, typed or derived.
type Advisor struct {
	Logger *slog.Logger
	Cache  string
}

// LimitMayBeLow implements inflight.Advisor.
func (a Advisor) LimitMayBeLow() {
	a.warnOfCache("nearcache: a slow load succeeded after others were cancelled for lack of a reader: " +
		"if loads often take longer than their readers wait, raise Config.MaxOrphanedLoads")
}

// LimitIsOff implements inflight.Advisor.
func (a Advisor) LimitIsOff() {
	a.warnOfCache("nearcache: cancelling one load has failed another, so Config.MaxOrphanedLoads no longer applies: " +
		"give a query that loads share its own context and timeout")
}

// BecameScoped is for reqctx.Keys.OnScoped.
func (a Advisor) BecameScoped() {
	a.warnOfCache("nearcache: a nested load has made this cache request-scoped, so all its loads now end with their callers: " +
		"to avoid that, read no cache with Config.RequestScoped in its loader")
}

func (a Advisor) warnOfCache(message string) {
	a.Logger.LogAttrs(usercode.Advice(context.Background()), slog.LevelWarn, message, slog.String("cache", a.Cache))
}
