package expiry

import (
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/values/erased"
)

func TestOfBoundsTheEntry(t *testing.T) {
	failed := errors.New("failed")
	for name, c := range map[string]struct {
		given, want Entry
		err         error
	}{
		"zero":         {},
		"shortest":     {given: Entry{TTL: MinTTL}, want: Entry{TTL: MinTTL}},
		"too short":    {given: Entry{TTL: MinTTL - 1}, want: Entry{NoStore: true}},
		"already over": {given: Entry{TTL: -time.Hour}, want: Entry{NoStore: true}},
		"too long":     {given: Entry{TTL: MaxTTL + 1, LocalTTL: MaxTTL + 1}, want: Entry{TTL: MaxTTL, LocalTTL: MaxTTL}},
		"error":        {given: Entry{TTL: time.Hour}, want: Entry{NoStore: true}, err: failed},
	} {
		p := Policy{Entry: func(string, erased.Value) (Entry, error) { return c.given, c.err }}
		if got, err := p.Of("k", erased.Of(new(0))); got != c.want || !errors.Is(err, c.err) {
			t.Errorf("%s: got %+v, %v; want %+v, %v", name, got, err, c.want, c.err)
		}
	}
}

func TestTTLs(t *testing.T) {
	const s = time.Second
	plain := Policy{TTL: 100 * s, LocalTTL: 50 * s, RefreshAhead: 0.25}
	stale := Policy{TTL: 100 * s, LocalTTL: 50 * s, NegativeTTL: 3 * s, StaleWhileRevalidate: 7 * s}
	jittered := Policy{TTL: 100 * s, Jitter: 0.5}
	for name, c := range map[string]struct{ got, want time.Duration }{
		"Redis: the policy's TTL":               {plain.Remote(Entry{}, 0), 100 * s},
		"Redis: the entry's TTL":                {plain.Remote(Entry{TTL: s}, 0), s},
		"Redis: an override has no jitter":      {jittered.Remote(Entry{TTL: s}, 2*s), 2 * s},
		"Redis: NoStore beats an override":      {plain.Remote(Entry{NoStore: true}, s), 0},
		"Redis: the stale period is added":      {stale.Remote(Entry{}, s), 8 * s},
		"Redis: jitter stops at MinTTL":         {jittered.Remote(Entry{TTL: MinTTL}, 0), MinTTL},
		"Redis: the bound has the stale period": {stale.MaxRemote(Entry{TTL: s}, 0), 8 * s},
		"Redis: absence":                        {stale.RemoteAbsent(Entry{}), 3 * s},
		"Redis: absence is not cached":          {jittered.RemoteAbsent(Entry{}), 0},
		"L1: the policy's TTL":                  {plain.Local(Entry{}), 50 * s},
		"L1: the entry's TTL":                   {plain.Local(Entry{LocalTTL: 60 * s}), 60 * s},
		"L1: no longer than Redis":              {stale.Local(Entry{TTL: s}), 8 * s},
		"L1: absence":                           {stale.LocalAbsent(Entry{}), 3 * s},
		"L1: absence is not cached":             {plain.LocalAbsent(Entry{}), 0},
		"refresh: a share of the original TTL":  {plain.RefreshWindow(8 * s), 2 * s},
		"refresh: the stale period":             {stale.RefreshWindow(100 * s), 7 * s},
		"refresh: none":                         {jittered.RefreshWindow(100 * s), 0},
	} {
		if c.got != c.want {
			t.Errorf("%s: got %v, want %v", name, c.got, c.want)
		}
	}
}

func TestJitterOnlyShortens(t *testing.T) {
	p := Policy{TTL: time.Hour, Jitter: 0.25}
	seen := make(map[time.Duration]bool)
	for range 1000 {
		ttl := p.Remote(Entry{}, 0)
		if ttl < 45*time.Minute || ttl > p.MaxRemote(Entry{}, 0) {
			t.Fatalf("the TTL is %v, want 45 to 60 minutes", ttl)
		}
		seen[ttl] = true
	}
	if len(seen) == 1 {
		t.Error("all TTLs are equal")
	}
}
