// TestGuide runs these tests of docs/messages.md. TestWholeService covers the page's logouts and their trace.
package main

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func twoBuses(t *testing.T) (a, b *broadcast.Bus) {
	url := "redis://" + redistest.Start(t, redistest.Config{}).Addr()
	open := func() *broadcast.Bus {
		check(openBus(must(clientOptions(url))))
		opened := bus
		t.Cleanup(func() { check(opened.Close(ctx)) })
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

func TestRequestGetsEveryNodesReply(t *testing.T) {
	a, b := twoBuses(t)
	versions := func() (payloads []string) {
		for _, reply := range must(askVersions(ctx, a)).Messages {
			payloads = append(payloads, string(reply.Payload))
		}
		slices.Sort(payloads)
		return payloads
	}
	check(serveVersion(ctx, a, "v1"))
	testutil.Eventually(t, "a lone node has replied to itself", func() bool { return slices.Equal(versions(), []string{"v1"}) })
	check(serveVersion(ctx, b, "v2"))
	testutil.Eventually(t, "both nodes have replied", func() bool { return slices.Equal(versions(), []string{"v1", "v2"}) })
}
