package derived_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/testenv/exampletest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

func TestMain(m *testing.M) { Main(exampletest.With(m, exampletest.Redis)) }

type (
	pageCache = derived.Cache[string, string]
	compute   = func(ctx context.Context, key string) (string, error)
)

func newPages(t testing.TB, client *nearcache.Client, name string, do compute) *pageCache {
	t.Helper()
	pages, err := derived.New(client, derived.Config[string, string]{Name: name, Compute: do, Timeout: Patience})
	Check(t, err)
	return pages
}

// joining computes a page whose key lists its inputs, such as "a+b". An absent input is "-", and a failed one "?".
func joining(items nearcachetest.Reader[string]) compute {
	return func(ctx context.Context, key string) (page string, _ error) {
		for name := range strings.SplitSeq(key, "+") {
			switch value, err := items.Get(ctx, name); {
			case errors.Is(err, nearcache.ErrNotFound):
				page += "-"
			case err != nil:
				page += "?"
			default:
				page += value
			}
		}
		return page, nil
	}
}

// A site is a node on an in-memory Redis, with items and with pages that join them. The items a and b are "1" and "2".
type site struct {
	*Memory
	client *nearcache.Client
	items  *nearcache.Cache[string]
	pages  *pageCache
	after  atomic.Pointer[Checkpoint] // Compute passes it after its reads
}

// newSite takes changes of the options and of the items' config. Both may be nil.
func newSite(t *testing.T, options func(*nearcache.Options), config func(*nearcache.Config[string])) *site {
	t.Helper()
	server := StartMemory(t)
	server.Do(t, "SET", Prefix+"a", "1")
	server.Do(t, "SET", Prefix+"b", "2")
	return siteOn(t, server, options, config)
}

func siteOn(t *testing.T, server *Memory, options func(*nearcache.Options), config func(*nearcache.Config[string])) *site {
	t.Helper()
	o, c := OptionsFor(server), nearcache.Config[string]{Codec: nearcache.String()}
	if o.MaxStaleness = Bound; options != nil {
		options(&o)
	}
	if config != nil {
		config(&c)
	}
	s := &site{Memory: server, client: Open(t, o)}
	s.items = NewCache(t, s.client, c)
	s.pages = newPages(t, s.client, "pages", func(ctx context.Context, key string) (string, error) {
		page, err := joining(s.items)(ctx, key)
		if stop := s.after.Load(); stop != nil {
			stop.Pass()
		}
		return page, err
	})
	return s
}

// pause stops the next computation after its reads.
func (s *site) pause(t *testing.T) *Checkpoint {
	stop := NewCheckpoint(t)
	stop.Arm()
	s.after.Store(stop)
	return stop
}

// write writes an item as another program would.
func (s *site) write(t *testing.T, key, value string) { s.Do(t, "SET", Prefix+key, value) }

// lagging is for a test that delays the tracking connection by lag.
func lagging(o *nearcache.Options) { o.MaxStaleness, o.RemoteTimeout = time.Minute, 10*time.Second }

const lag = 100 * time.Millisecond

// deliver lets pushes arrive that are not delayed.
func deliver() { time.Sleep(time.Millisecond) }

func want(t testing.TB, pages *pageCache, key, expected string, options ...nearcache.ReadOption) {
	t.Helper()
	if page, err := pages.Get(Bounded(t), key, options...); err != nil || page != expected {
		t.Fatalf("the page %q is %q, %v; want %q\n%v", key, page, err, expected, pages.Explain(key))
	}
}

// wantHit is want for a read that must not compute.
func wantHit(t testing.TB, pages *pageCache, key, expected string, options ...nearcache.ReadOption) {
	t.Helper()
	before, explanation := pages.Stats(), pages.Explain(key)
	want(t, pages, key, expected, options...)
	if after := pages.Stats(); after.Computations != before.Computations || after.Hits != before.Hits+1 {
		t.Fatalf("the page %q was no hit: %+v after %+v\n%v", key, after, before, explanation)
	}
}

// keep reads a page that must be kept after at most two computations.
func keep(t testing.TB, pages *pageCache, key, expected string) {
	t.Helper()
	want(t, pages, key, expected)
	want(t, pages, key, expected)
	wantHit(t, pages, key, expected)
}

// wantUnkept reads a page that must be computed each time, for a reason that has these words.
func wantUnkept(t testing.TB, pages *pageCache, key, expected, reason string) {
	t.Helper()
	before := pages.Stats()
	for range 3 {
		want(t, pages, key, expected)
	}
	if e := pages.Explain(key); pages.Stats().NotKept != before.NotKept+3 || e.Kept || !strings.Contains(e.Reason, reason) {
		t.Fatalf("want three values that are not kept because of %q: %+v after %+v\n%v", reason, pages.Stats(), before, e)
	}
}

func reading(ctx context.Context, pages *pageCache, key string, options ...nearcache.ReadOption) <-chan Answer {
	answers := make(chan Answer, 1)
	go func() {
		page, err := pages.Get(ctx, key, options...)
		answers <- Answer{Value: page, Err: err}
	}()
	return answers
}

func wantAnswer(t *testing.T, from <-chan Answer, expected string) {
	t.Helper()
	if a := Receive(t, "an answer", from); a.Err != nil || a.Value != expected {
		t.Fatalf("the answer is %q, %v; want %q", a.Value, a.Err, expected)
	}
}

func wantError(t *testing.T, pages *pageCache, key string, expected error, words ...string) {
	t.Helper()
	_, err := pages.Get(t.Context(), key)
	if !errors.Is(err, expected) {
		t.Fatalf("the page %q fails with %v; want %v", key, err, expected)
	}
	Mentions(t, err, words...)
}
