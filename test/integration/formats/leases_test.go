package formats_test

import (
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// leaseWait is shorter than the TTL of each lease and lock in the samples, and longer than a keepalive lasts.
const leaseWait = 3 * time.Second

// readLeased restores a sample with a lease on the item "a", and starts a read of that item.
func readLeased(t *testing.T, s sample) (Redis, <-chan Answer) {
	server := StartRedis(t)
	cache := StringCache(t, Open(t, OptionsFor(server)), Always("loaded"))
	s.restore(t, server)
	return server, Reading(t.Context(), cache, "a")
}

func wantNoAnswer(t *testing.T, answers <-chan Answer, wait time.Duration) {
	t.Helper()
	select {
	case answer := <-answers:
		t.Fatalf("the call has not waited: %+v", answer)
	case <-time.After(wait):
	}
}

func wantAnswer(t *testing.T, answers <-chan Answer, want string) {
	t.Helper()
	if answer := Receive(t, "the call returns", answers); answer != (Answer{Value: want}) {
		t.Errorf("got %+v, want %q", answer, want)
	}
}

// A write has no keepalive, so the reader waits for the writer's value.
func waitsForWriter(t *testing.T, s sample) {
	server, answers := readLeased(t, s)
	wantNoAnswer(t, answers, leaseWait)
	server.Do(t, "SET", Prefix+"a", "of the writer")
	wantAnswer(t, answers, "of the writer")
}

// wantOwnLoad fails the test unless the reader loads the item while the sample's lease is still in Redis.
func wantOwnLoad(t *testing.T, s sample, server Redis, answers <-chan Answer) {
	t.Helper()
	wantAnswer(t, answers, "loaded")
	lease := s.only(func(key string) bool { return key == Prefix+"a" }).payload(0)
	if stored, _ := Stored(t, server, Prefix+"a"); stored != string(lease) {
		t.Errorf("the reader has waited until the lease expired: Redis holds %q", stored)
	}
}

// The reader first waits for the holder, from which no keepalive comes.
func outlastsSilentHolder(t *testing.T, s sample) {
	server, answers := readLeased(t, s)
	wantNoAnswer(t, answers, 300*time.Millisecond)
	wantOwnLoad(t, s, server, answers)
}

func waitsWhileHolderIsAlive(t *testing.T, s sample) {
	const interval = 200 * time.Millisecond // at which the holder wrote its alive key
	server, answers := readLeased(t, s)
	alive := s.only(func(key string) bool { return strings.Contains(key, "alive") })
	for range leaseWait / interval {
		wantNoAnswer(t, answers, interval)
		alive.restore(t, server)
	}
	wantOwnLoad(t, s, server, answers)
}

func hasTrace(t *testing.T, s sample) {
	const want = "00-01000000000000000000000000000000-0200000000000000-01"
	if got := l2.LeaseTrace(s.payload(0)); got != want {
		t.Errorf("the traceparent is %q, want %q", got, want)
	}
}

func isWriteMarker(t *testing.T, s sample) {
	if !l2.IsWriteMarker(s.payload(0)) {
		t.Error("the marker counts as the lease of a load")
	}
}

func obeysRefreshLock(t *testing.T, s sample) {
	_, client := s.start(t)
	config := textConfig{Codec: nearcache.String(), TTL: time.Hour, DetachedRefresh: true, RefreshAhead: 0.5, Load: Always("refreshed")}
	cache := NewCache(t, client, config)
	for range leaseWait / time.Second {
		Want(t, cache, "a", "old")
		time.Sleep(time.Second)
	}
	time.Sleep(30 * time.Second) // the lock expires, and the item does not
	Want(t, cache, "a", "old")
	time.Sleep(time.Second)
	Want(t, cache, "a", "refreshed")
}

// The holder never releases its lock. It may have changed the row, so the next Update must not trust the cached item.
func obeysUpdateLock(t *testing.T, s sample) {
	_, client := s.start(t)
	source := &WriteThrough{Source: NewSource(map[string]string{"a": "row"}), Stop: NewCheckpoint(t)}
	cache := NewCache(t, client, source.Config())
	answers := make(chan Answer, 1)
	go func() {
		value, err := cache.Update(t.Context(), "a", exclaim)
		answers <- Answer{Value: value, Err: err}
	}()
	wantNoAnswer(t, answers, leaseWait)
	wantAnswer(t, answers, "row!")
}

func exclaim(current string, _ bool) (string, error) { return current + "!", nil }
