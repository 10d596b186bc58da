package tracking

import (
	"bytes"
	"errors"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

var helloVersion = regexp.MustCompile(`\$\d+\r\n(redis|valkey)\r\n\$7\r\nversion\r\n\$\d+\r\n[0-9.]+`)

// asRedis810 changes the product and the version in a reply to HELLO.
func asRedis810(message []byte) []byte {
	return helloVersion.ReplaceAllLiteral(message, []byte("$5\r\nredis\r\n$7\r\nversion\r\n$6\r\n8.10.0"))
}

// Redis 8.10 and later leave out of pushes what the link's user may not read. A proxy plays such a server: a right that is revoked ends the link, and
// no time after the revocation is ever confirmed.
func TestRevokedRightsEndTheLink(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t, redistest.Config{})
	var blind atomic.Bool
	proxy := startProxy(t, s.Addr(), func(message []byte) []byte {
		if blind.Load() && bytes.HasPrefix(message, []byte(">")) {
			return nil
		}
		return asRedis810(message)
	})
	r := newRecorder(t)
	o := options(s, r)
	o.Redis.InitAddress = []string{proxy}
	tracker := open(t, o)
	if version := tracker.Status().Server.Version; version != "8.10.0" {
		t.Fatalf("the proxy has not changed the version: %s", version)
	}
	s.Do(t, "SET", "k:1", "v")
	r.awaitKey("k:1", 0)
	fence(t, tracker)

	blind.Store(true)
	s.Do(t, "ACL", "SETUSER", "default", "resetkeys", "~other:*")
	revoked := time.Now()
	s.Do(t, "SET", "k:2", "v") // by another user; nobody is told
	i, lost := r.awaitMethod("lost", 0)
	if !errors.Is(lost.err, ErrNoTracking) {
		t.Errorf("lost: %v", lost.err)
	}
	for _, c := range r.all() {
		if c.method == "confirm" && c.asOf.After(revoked) {
			t.Errorf("confirmed %v after the right was revoked", c.asOf.Sub(revoked))
		}
	}
	if _, err := Open(t.Context(), o); !errors.Is(err, ErrNoTracking) {
		t.Errorf("a new link without the right: %v", err)
	}
	blind.Store(false)
	s.Do(t, "ACL", "SETUSER", "default", "allkeys")
	healed(t, s, r, i)
}

func TestNarrowedPatternsFailTheNextFence(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t, redistest.Config{})
	proxy := startProxy(t, s.Addr(), asRedis810)
	for patterns, covers := range map[string]bool{
		"~k:*": true, "~k*": true, "~[jk]:*": true, "~k:a* ~*:*": true,
		"~k:n*": false, "~k:*:*": false, "~k:[a-z]*": false, "~k:[^s]*": false, "~*s": false, "~k:": false,
		"~k:nearcache:* ~k:users:*": false,
	} {
		t.Run(patterns, func(t *testing.T) {
			s.Do(t, "ACL", "SETUSER", "default", "allkeys")
			o := options(s, newRecorder(t))
			o.Redis.InitAddress, o.Prefixes = []string{proxy}, []string{"k:"}
			tracker := open(t, o)
			s.Do(t, strings.Fields("ACL SETUSER default resetkeys "+patterns)...)
			err := tracker.Fence(t.Context())
			if covers {
				check(t, err)
			} else if !errors.Is(err, ErrNoTracking) {
				t.Errorf("Fence: %v, want ErrNoTracking", err)
			}
		})
	}
}

func TestACLCheckReadsAValueOnlyOnce(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t, redistest.Config{})
	s.Do(t, "SET", "k:", "a large value")
	var transfers atomic.Int64
	o := options(s, newRecorder(t))
	o.Redis.InitAddress = []string{startProxy(t, s.Addr(), func(message []byte) []byte {
		transfers.Add(int64(bytes.Count(message, []byte("a large value"))))
		return asRedis810(message)
	})}
	tracker := open(t, o)
	fence(t, tracker)
	if n := transfers.Load(); n > 1 {
		t.Errorf("the value was sent %d times", n)
	}
	s.Do(t, "ACL", "SETUSER", "default", "resetkeys", "~k:", "~k:n*")
	if err := tracker.Fence(t.Context()); !errors.Is(err, ErrNoTracking) {
		t.Errorf("Fence: %v, want ErrNoTracking", err)
	}
}

func TestServersThatFilterPushes(t *testing.T) {
	t.Parallel()
	for version, want := range map[string]bool{"7.0.15": false, "8.6.0": false, "8.9.1": false, "8.10.0": true, "9.0.0": true, "": false, "unstable": false} {
		if got := (Server{Product: "redis", Version: version}).filtersPushes(); got != want {
			t.Errorf("%q: %v", version, got)
		}
	}
	if (Server{Product: "valkey", Version: "9.1.0"}).filtersPushes() {
		t.Error("Valkey announces all")
	}
}
