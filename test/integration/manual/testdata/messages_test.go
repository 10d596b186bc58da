// TestGuide runs these tests of docs/messages.md. TestWholeService covers the page's logouts and their trace.
package main

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func twoBuses(t *testing.T) (a, b *broadcast.Bus) {
	url := "redis://" + redistest.Start(t, redistest.Config{}).Addr()
	open := func() *broadcast.Bus {
		check(openBus(must(clientOptions(url, ""))))
		opened, itsTelemetry := bus, busTelemetry
		t.Cleanup(func() { check(errors.Join(opened.Close(ctx), itsTelemetry.Close())) })
		return opened
	}
	return open(), open()
}

func TestAnnouncementReloadsSettings(t *testing.T) {
	a, b := twoBuses(t)
	var stored atomic.Int64
	loadSettings = func(context.Context) (Settings, error) { return Settings{stored.Load()}, nil }
	current := must(followSettings(ctx, b))
	for _, limit := range []int64{50, 25} { // the reload after subscribing can find only one of them
		stored.Store(limit)
		check(announce(ctx, a))
		testutil.Eventually(t, "the node has reloaded", func() bool { return current.Value().RateLimit == limit })
	}
}

func TestRequestGetsTheOtherNodesReply(t *testing.T) {
	a, b := twoBuses(t)
	check(serveVersion(ctx, a, "v1"))
	check(serveVersion(ctx, b, "v2"))
	testutil.Eventually(t, "the reply has arrived", func() bool {
		replies := must(askVersions(ctx, a)).Messages
		return len(replies) == 1 && string(replies[0].Payload) == "v2"
	})
}
