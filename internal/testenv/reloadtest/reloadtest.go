// Package reloadtest checks a broadcast.Reloader on a transport.
package reloadtest

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// Topic is the topic of the reloader.
const Topic = "settings"

// A Node is a bus with one reloader.
type Node struct {
	t        *testing.T
	reloader *broadcast.Reloader[int]
}

// Start returns a node that has subscribed. The end of the test closes it, with its transport.
func Start(t *testing.T, transport broadcast.Transport) Node {
	t.Helper()
	bus, err := broadcast.New(broadcast.Options{Transport: transport, Logger: slog.New(slog.DiscardHandler)})
	testutil.Check(t, err)
	t.Cleanup(func() { testutil.Check(t, bus.Close(context.Background())) })
	reloader, err := broadcast.NewReloader(t.Context(), bus, broadcast.ReloaderOptions[int]{
		Topic: Topic,
		Load:  func(context.Context) (int, error) { return 0, nil },
	})
	testutil.Check(t, err)
	n := Node{t, reloader}
	n.AwaitHealth()
	return n
}

// AwaitHealth waits until Err is nil.
func (n Node) AwaitHealth() {
	n.t.Helper()
	testutil.Eventually(n.t, "Err to be nil", func() bool { return n.reloader.Err() == nil })
}

// AwaitCause waits until the text of Err has cause, in any case. The text must never have the secret.
func (n Node) AwaitCause(cause, secret string) {
	n.t.Helper()
	var last string
	testutil.Eventually(n.t, "Err to name "+cause, func() bool {
		text := fmt.Sprint(n.reloader.Err())
		if text != last {
			n.t.Logf("Err is %s", text)
			last = text
		}
		if strings.Contains(text, secret) {
			n.t.Fatal("Err has the secret")
		}
		return strings.Contains(strings.ToLower(text), strings.ToLower(cause))
	})
}
