package client_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A tag that is used keeps its generation: at the end of its life all items of the tag would be loaded at one moment.
func TestGenerationsLiveOn(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	source := new(Versions)
	one := NewTagged(t, Open(t, OptionsFor(server)), nearcache.Config[string]{Load: source.Load, TTL: time.Hour})
	other := NewTagged(t, Open(t, OptionsFor(server)), nearcache.Config[string]{Load: source.Load, TTL: time.Hour})
	WantTagged(t, one, "7/1", "0 7/1")
	const day = 24 * time.Hour
	life := func(key string) time.Duration {
		left, err := server.Command(t.Context(), "PTTL", key).AsInt64()
		Check(t, err)
		return time.Duration(left) * time.Millisecond
	}
	for _, tag := range []string{"*", "tenant:7"} {
		key := Prefix + "tag:" + tag
		server.Do(t, "PEXPIRE", key, strconv.FormatInt((14*day).Milliseconds(), 10))
		Eventually(t, "the generation of "+tag+" lives on", func() bool {
			WantTagged(t, one, "7/1", "0 7/1")
			WantTagged(t, other, "7/1", "0 7/1")
			return life(key) > 29*day
		})
	}
	if loads := source.Loads.Load(); loads != 1 {
		t.Errorf("%d loads of one item", loads)
	}
}
