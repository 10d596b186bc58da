package kafka

import (
	"context"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// TestQueuedRequestsShareConnectTimeout: a record can go to the new leader only after its request to the silent one has failed.
func TestQueuedRequestsShareConnectTimeout(t *testing.T) {
	for name, connect := range map[string]func() (net.Conn, error){
		"unreachable": func() (net.Conn, error) {
			time.Sleep(answerTimeout)
			return nil, &net.OpError{Op: "dial", Err: os.ErrDeadlineExceeded}
		},
		"frozen": func() (net.Conn, error) {
			conn, _ := net.Pipe()
			return conn, nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				var dials atomic.Int64
				dial := func(context.Context, string, string) (net.Conn, error) { dials.Add(1); return connect() }
				made, err := New(Options{Brokers: []string{"127.0.0.1:9092"}, Client: []kgo.Opt{kgo.Dialer(dial)}})
				testutil.Check(t, err)
				defer made.Close(context.Background())
				request := func() {
					if _, err := made.(*transport).sender.client.SeedBrokers()[0].Request(t.Context(), kmsg.NewPtrMetadataRequest()); err == nil {
						t.Error("a silent broker answered")
					}
				}
				var queued sync.WaitGroup
				for range 3 {
					queued.Go(request)
				}
				queued.Wait()
				time.Sleep(dialPause / 2)
				request() // it must not extend the pause
				if got := dials.Swap(0); got != 1 {
					t.Errorf("the requests waited for %d timeouts, want 1", got)
				}
				time.Sleep(dialPause / 2)
				if request(); dials.Load() == 0 {
					t.Error("the broker was not dialed after the pause")
				}
			})
		})
	}
}
