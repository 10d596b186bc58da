package overload_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A read with hedgingTimeout starts a hedged load long before a slowRoundTrip ends.
const hedgingTimeout, slowRoundTrip = 220 * time.Millisecond, 300 * time.Millisecond

// readHedging reads the key "k" with hedgingTimeout. It returns "" for an item that does not exist.
func readHedging(t *testing.T, cache *nearcache.Cache[string], batch bool) string {
	ctx, cancel := context.WithTimeout(t.Context(), hedgingTimeout)
	defer cancel()
	if batch {
		found, err := cache.GetMany(ctx, []string{"k"})
		Check(t, err)
		return found["k"]
	}
	value, err := cache.Get(ctx, "k")
	if !errors.Is(err, nearcache.ErrNotFound) {
		Check(t, err)
	}
	return value
}

// A storedForm says how Redis holds the values of a cache.
type storedForm struct {
	version      string
	otherVersion string // a release with this version has also stored the item
	salted       bool   // each encoding has other bytes, as with an encrypting codec
}

var storedForms = map[string]storedForm{
	"plain":        {},
	"a version":    {version: "2"},
	"two versions": {version: "2", otherVersion: "1"},
	"salted":       {salted: true},
}

func saltedCodec() nearcache.Codec[string] {
	var salt atomic.Int64
	return nearcache.Codec[string]{
		Encode: func(value string) ([]byte, error) { return fmt.Appendf(nil, "%08d%s", salt.Add(1), value), nil },
		Decode: func(data []byte) (string, error) { return string(data[8:]), nil },
	}
}

// newColdCache returns a cache whose Redis holds the item "k", and is a slowRoundTrip away. Its L1 is empty.
func newColdCache(t *testing.T, form storedForm, row func() string) *nearcache.Cache[string] {
	config := nearcache.Config[string]{Codec: nearcache.String(), Version: form.version, NegativeTTL: time.Minute}
	if form.salted {
		config.Codec = saltedCodec()
	}
	config.Load = func(context.Context, string) (string, error) {
		if value := row(); value != "" {
			return value, nil
		}
		return "", nearcache.ErrNotFound
	}
	server := StartMemory(t)
	options := OptionsFor(server)
	options.RemoteTimeout, options.MaxStaleness = time.Second, 5*time.Second
	OneConnection(&options)
	if form.otherVersion != "" {
		other := config
		other.Version = form.otherVersion
		readHedging(t, NewCache(t, Open(t, options), other), false)
	}
	cache := NewCache(t, Open(t, options), config)
	readHedging(t, cache, false)
	time.Sleep(time.Millisecond)
	server.SetLatency(slowRoundTrip / 2)
	return cache
}

// On an overloaded node, every fetch takes so long that its readers hedge. L1 must fill anyway, or the overload stays.
func TestHedgedKeyGetsIntoL1(t *testing.T) {
	type storedItem struct {
		value string
		form  storedForm
	}
	items := map[string]storedItem{"no item": {}}
	for name, form := range storedForms {
		items[name] = storedItem{"v", form}
	}
	for name, item := range items {
		for _, batch := range []bool{false, true} {
			RunVirtual(t, fmt.Sprintf("%s/batch=%v", name, batch), func(t *testing.T) {
				var loads atomic.Int64
				cache := newColdCache(t, item.form, func() string {
					loads.Add(1)
					return item.value
				})
				var running sync.WaitGroup
				loadsDuring := func(period time.Duration) int64 {
					loads.Store(0)
					for end := time.Now().Add(period); time.Now().Before(end); time.Sleep(7 * time.Millisecond) {
						running.Go(func() {
							if got := readHedging(t, cache, batch); got != item.value {
								t.Errorf("read %q, want %q", got, item.value)
							}
						})
					}
					return loads.Load()
				}
				if cold, warm := loadsDuring(4*slowRoundTrip), loadsDuring(2*slowRoundTrip); cold == 0 || warm > 0 {
					t.Errorf("%d hedged loads and then %d, want some and then none", cold, warm)
				}
				running.Wait()
			})
		}
	}
}

// A fetch gets the old value, and a hedged load gets a commit that is not invalidated yet. The next read must get
// the old value neither by joining the fetch, nor from L1.
func TestReadAfterAHedgedLoadDoesNotGoBack(t *testing.T) {
	for _, history := range [][2]string{{"old", "new"}, {"old", ""}, {"", "new"}} {
		for _, pause := range []time.Duration{slowRoundTrip / 3, 3 * slowRoundTrip} {
			for _, batch := range []bool{false, true} {
				RunVirtual(t, fmt.Sprintf("%q/%v later/batch=%v", history, pause, batch), func(t *testing.T) {
					var commits atomic.Int64
					cache := newColdCache(t, storedForm{}, func() string { return history[commits.Load()] })
					commits.Add(1)
					first := readHedging(t, cache, batch)
					time.Sleep(pause) // the next read hedges too, unless the old value answers it first
					if second := readHedging(t, cache, batch); first != history[1] || second != first {
						t.Errorf("the reads returned %q and %q", first, second)
					}
				})
			}
		}
	}
}

// The comparison by value must not take a changed value for another form of the old one.
func TestChangedValueConflictsInEveryStoredForm(t *testing.T) {
	for name, form := range storedForms {
		RunVirtual(t, name, func(t *testing.T) {
			var commits atomic.Int64
			cache := newColdCache(t, form, func() string { return []string{"old", "new"}[commits.Load()] })
			commits.Add(1)
			first := readHedging(t, cache, false)
			time.Sleep(3 * slowRoundTrip)
			if second := readHedging(t, cache, false); first != "new" || second != "new" {
				t.Errorf("the reads returned %q and %q, want the new value twice", first, second)
			}
		})
	}
}
