package source_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
	"github.com/go-nearcache/nearcache/source"
)

// otherServices is an outbox with changes to keys that the relay's client does not cache.
type otherServices struct{ outage }

func (otherServices) Take(ctx context.Context, _ int, deliver func(context.Context, []source.Change) []source.Change) (taken, delivered int, err error) {
	changes := []source.Change{{Key: "order:1"}, {Key: "cart:", Prefix: true}}
	return len(changes), len(changes) - len(deliver(ctx, changes)), nil
}

func TestDeliveriesCauseNoWarningAboutPrefixes(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var log strings.Builder
		logger := slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		client := nearcachetest.NewRedis(t).NewClient(t, nearcache.Options{Prefixes: []string{"user:"}, Logger: logger})
		wrapped := struct{ source.Target }{client}
		for _, target := range []source.Target{client, wrapped} {
			relay, err := source.Start(otherServices{}, target, source.Options{})
			testutil.Check(t, err)
			testutil.Eventually(t, "the changes are delivered", func() bool { return relay.Stats().Delivered >= 2 })
			testutil.Check(t, relay.Close(t.Context()))
		}
		synctest.Wait()
		if log.Len() > 0 {
			t.Errorf("the log says:\n%s", &log)
		}
	})
}
