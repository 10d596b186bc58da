package derived_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/redis/rueidis"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// Some web frameworks hand out strings whose bytes belong to the next request once the handler has returned.
func TestTheMemoryOfAKeyMayBeReusedAfterTheCall(t *testing.T) {
	RunVirtual(t, "a kept value", func(t *testing.T) {
		s := newSite(t, nil, nil)
		pages := newPages(t, s.client, "keys", func(_ context.Context, key string) (string, error) { return key, nil })
		buffer := []byte("aa")
		_, err := pages.Get(t.Context(), rueidis.BinaryString(buffer))
		Check(t, err)
		copy(buffer, "bb")
		wantHit(t, pages, "aa", "aa")
	})
	RunVirtual(t, "a computation that its reader has left", func(t *testing.T) {
		s := newSite(t, nil, nil)
		stop, buffer := s.pause(t), []byte("a")
		ctx, cancel := context.WithCancel(t.Context())
		left := reading(ctx, s.pages, rueidis.BinaryString(buffer))
		<-stop.Reached
		cancel()
		<-left
		copy(buffer, "b")
		stop.Release()
		synctest.Wait()
		wantAnswer(t, reading(t.Context(), s.pages, "b"), "2")
		wantHit(t, s.pages, "a", "1")
	})
}
