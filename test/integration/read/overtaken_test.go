package read_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A reorderingConn delays the request of a lone Get of "contended" by 10 ms. It can also delay the two steps of a batch.
type reorderingConn struct {
	net.Conn
	replyDelay, ttlDelay time.Duration
}

func (c reorderingConn) Write(b []byte) (int, error) {
	switch {
	case !bytes.Contains(b, []byte("contended")):
	case !bytes.Contains(b, []byte("bystander")):
		time.Sleep(10 * time.Millisecond)
	case bytes.Contains(b, []byte("PTTL")):
		time.Sleep(c.ttlDelay)
	}
	return c.Conn.Write(b)
}

func (c reorderingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if bytes.Contains(b[:n], []byte("in the batch")) {
		time.Sleep(c.replyDelay)
	}
	return n, err
}

// A batch overtakes a Get, so that the Get finds the newer value, and the push is late. The next read must get the
// batch's value neither from L1, nor by joining the batch.
func TestOvertakingBatchDoesNotGoBack(t *testing.T) {
	const none = "none"
	histories := [][]string{{"old", "new"}, {"old", ""}, {"", "new"}, {"old", none}, {none, "new"}, {"", none}}
	variants := map[string]struct {
		replyDelay, ttlDelay time.Duration
		uncached             bool
	}{
		"the batch ends first":          {},
		"the batch ends last":           {replyDelay: 20 * time.Millisecond},
		"the batch fills last":          {ttlDelay: 20 * time.Millisecond},
		"the next read joins the batch": {replyDelay: 20 * time.Millisecond, uncached: true},
	}
	for name, variant := range variants {
		for _, history := range histories {
			RunVirtual(t, fmt.Sprintf("%s/%q", name, history), func(t *testing.T) {
				server := StartMemory(t)
				write := func(value string) {
					if value == none {
						server.Do(t, "DEL", Prefix+"contended")
					} else {
						server.Do(t, "SET", Prefix+"contended", value)
					}
				}
				write(history[0])
				server.Do(t, "SET", Prefix+"bystander", "in the batch")
				options := OptionsFor(server)
				options.Redis.DialCtxFn = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
					conn, err := server.Dial()
					return reorderingConn{conn, variant.replyDelay, variant.ttlDelay}, err
				}
				config := nearcache.Config[string]{Codec: nearcache.String(), NegativeTTL: time.Minute}
				config.Entry = func(string, string) nearcache.EntryOptions {
					return nearcache.EntryOptions{NoStore: variant.uncached}
				}
				cache := NewCache(t, Open(t, options), config)
				read := func(key string) string {
					value, err := cache.Get(context.Background(), key)
					if errors.Is(err, nearcache.ErrNotFound) {
						return none
					}
					Check(t, err)
					return value
				}
				for _, key := range Numbered("opens a connection for lone reads", 5) {
					read(key)
					time.Sleep(time.Millisecond)
				}
				server.DelayLinks(100 * time.Millisecond)

				var others sync.WaitGroup
				others.Go(func() {
					time.Sleep(time.Millisecond)
					_, err := cache.GetMany(t.Context(), []string{"contended", "bystander"}, nearcache.Fresh())
					Check(t, err)
				})
				others.Go(func() {
					time.Sleep(5 * time.Millisecond)
					write(history[1])
				})
				first, second := read("contended"), read("contended")
				others.Wait()
				time.Sleep(20 * time.Millisecond) // the batch gets its TTLs
				if third := read("contended"); first != history[1] || second != first || third != first {
					t.Errorf("the reads returned %q, %q and %q", first, second, third)
				}
			})
		}
	}
}
