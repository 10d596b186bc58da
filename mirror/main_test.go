package mirror_test

import (
	"context"
	"errors"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/exampletest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/mirror"
)

func TestMain(m *testing.M) { Main(exampletest.With(m, exampletest.Redis)) }

const bound = nearcache.DefaultMaxStaleness

type (
	config = mirror.Config[string]
	items  = map[string]string
)

// A fixture is a node with a mirror of strings on an in-memory Redis.
type fixture struct {
	*mirror.Mirror[string]
	t      *testing.T
	redis  *Memory
	client *nearcache.Client
}

func start(t *testing.T, held items, adjust ...func(*config)) *fixture {
	t.Helper()
	f := &fixture{t: t, redis: StartMemory(t)}
	for key, value := range held {
		f.set(key, value)
	}
	f.client = Open(t, OptionsFor(f.redis))
	f.Mirror = open(t, f.client, adjust...)
	return f
}

func configOf(adjust ...func(*config)) config {
	c := config{Name: "copy", Prefix: Prefix, Codec: nearcache.String()}
	for _, change := range adjust {
		change(&c)
	}
	return c
}

func open(t *testing.T, client *nearcache.Client, adjust ...func(*config)) *mirror.Mirror[string] {
	t.Helper()
	m, err := mirror.New(Bounded(t), client, configOf(adjust...))
	Check(t, err)
	return m
}

func staleFor(d time.Duration) func(*config) { return func(c *config) { c.StaleLimit = d } }

func allowLoss(c *config) { c.AllowLoss = true }

// do runs a command inside the server, so no time passes.
func (f *fixture) do(command string, args ...string) {
	f.t.Helper()
	_, err := f.redis.Server.Do(command, args...)
	Check(f.t, err)
}

func (f *fixture) set(key, value string, more ...string) {
	f.t.Helper()
	f.do("SET", append([]string{Prefix + key, value}, more...)...)
}

// settle lets a few round trips pass, and far less than the bound.
func settle() { time.Sleep(10 * time.Millisecond) }

func (f *fixture) want(key, value string, options ...nearcache.ReadOption) {
	f.t.Helper()
	if got, err := f.Get(f.t.Context(), key, options...); got != value || err != nil {
		f.t.Fatalf("%q is %q, %v; want %q", key, got, err, value)
	}
}

func (f *fixture) wantError(key string, want error, options ...nearcache.ReadOption) error {
	f.t.Helper()
	got, err := f.Get(f.t.Context(), key, options...)
	if err == nil || want != nil && !errors.Is(err, want) || errors.Is(err, nearcache.ErrNotFound) != errors.Is(want, nearcache.ErrNotFound) {
		f.t.Fatalf("%q is %q, %v; want the error %v", key, got, err, want)
	}
	return err
}

// failed stands for a key with an error in what list and watch return.
const failed = "(error)"

func list(ctx context.Context, m *mirror.Mirror[string], options ...nearcache.ReadOption) (items, error) {
	held := items{}
	for item, err := range m.All(ctx, options...) {
		if item.Key == "" {
			return nil, err
		}
		if held[item.Key] = item.Value; err != nil {
			held[item.Key] = failed
		}
	}
	return held, nil
}

func (f *fixture) wantAll(want items, options ...nearcache.ReadOption) {
	f.t.Helper()
	if held, err := list(f.t.Context(), f.Mirror, options...); err != nil || !maps.Equal(held, want) {
		f.t.Fatalf("All: %.500v, %v; want %.500v", held, err, want)
	}
	if n, err := f.Len(f.t.Context(), options...); n != len(want) || err != nil {
		f.t.Fatalf("Len: %d, %v; want %d", n, err, len(want))
	}
}

// wantDown checks that no kind of read answers.
func (f *fixture) wantDown(want error) {
	f.t.Helper()
	_ = f.wantError("absent", want)
	f.wantNoList(want)
}

// wantTooLarge checks that no kind of read answers from the copy.
func (f *fixture) wantTooLarge() {
	f.t.Helper()
	_ = f.wantError("absent", mirror.ErrTooLarge, nearcache.BypassRedis)
	f.wantNoList(mirror.ErrTooLarge)
}

// wantNoList checks that Len and All fail.
func (f *fixture) wantNoList(want error) {
	f.t.Helper()
	if n, err := f.Len(f.t.Context()); !errors.Is(err, want) {
		f.t.Fatalf("Len: %d, %v; want the error %v", n, err, want)
	}
	if held, err := list(f.t.Context(), f.Mirror); !errors.Is(err, want) {
		f.t.Fatalf("All: %v, %v; want the error %v", held, err, want)
	}
}

// atOnce checks that do takes no virtual time, and so no round trip.
func atOnce(t *testing.T, do func()) {
	t.Helper()
	began := time.Now()
	if do(); time.Since(began) != 0 {
		t.Fatalf("it took %v", time.Since(began))
	}
}

// A watch applies what Watch yields to a map.
type watch struct {
	mu   sync.Mutex
	held items
	seen int
	end  error
}

// watchOf calls pace after each result.
func watchOf(t *testing.T, m *mirror.Mirror[string], pace func()) *watch {
	w, done := &watch{held: items{}}, make(chan struct{})
	t.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		for item, err := range m.Watch(t.Context()) {
			w.mu.Lock()
			switch w.seen++; {
			case item.Key == "":
				w.end = err
			case item.Deleted:
				delete(w.held, item.Key)
			case err != nil:
				w.held[item.Key] = failed
			default:
				w.held[item.Key] = item.Value
			}
			w.mu.Unlock()
			pace()
		}
	}()
	return w
}

func (w *watch) state() (held items, seen int, end error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.held), w.seen, w.end
}

func (w *watch) want(t *testing.T, want items) (seen int) {
	t.Helper()
	held, seen, end := w.state()
	if !maps.Equal(held, want) || end != nil {
		t.Fatalf("the watcher has %.500v, %v; want %.500v", held, end, want)
	}
	return seen
}
