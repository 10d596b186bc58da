package mirror_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/mirror"
)

// filled returns a mirror whose keys take nine tenths of its limit.
func filled(t *testing.T, held items) *fixture {
	f := start(t, held)
	limit := f.Stats().Bytes * 10 / 9
	Check(t, f.Close(t.Context()))
	f.Mirror = open(t, f.client, func(c *config) { c.MaxBytes = limit })
	return f
}

func listOf(name string, n int) items {
	held := items{}
	for _, key := range Numbered(name, n) {
		held[key] = "v"
	}
	return held
}

func TestReplacingAListThatFitsIsNoOverflow(t *testing.T) {
	before, after := listOf("b", 500), listOf("a", 500)
	for name, replace := range map[string]func(f *fixture, add, remove func()){
		"deletions first": func(_ *fixture, add, remove func()) { remove(); add() },
		"late pushes of the deletions": func(f *fixture, add, remove func()) {
			f.redis.Freeze(memory.Data)
			add()
			settle()
			f.redis.DelayLinks(100 * time.Millisecond)
			remove()
			f.redis.Freeze(memory.None)
		},
		"a flush": func(f *fixture, add, _ func()) { f.do("FLUSHALL"); add() },
		"a gap":   func(f *fixture, add, remove func()) { f.redis.Cut(memory.Links); remove(); add() },
	} {
		RunVirtual(t, name, func(t *testing.T) {
			f := filled(t, before)
			w := watchOf(t, f.Mirror, func() {})
			settle()
			replace(f, func() {
				for key, value := range after {
					f.set(key, value)
				}
			}, func() {
				for key := range before {
					f.do("DEL", Prefix+key)
				}
			})
			time.Sleep(2 * bound)
			w.want(t, after)
			f.wantAll(after)
		})
	}
}

func TestASmallExcessIsAnOverflow(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := filled(t, listOf("a", 100))
		for key, value := range listOf("b", 20) {
			f.set(key, value)
		}
		settle()
		f.wantTooLarge()
		time.Sleep(5 * time.Second)
		f.wantTooLarge()
	})
}

// overfilled returns a mirror that is too large. Redis holds the key "k".
func overfilled(t *testing.T, adjust ...func(*config)) *fixture {
	f := start(t, items{"k": "v"}, append(adjust, func(c *config) { c.MaxBytes = 20_000 })...)
	f.set("large", strings.Repeat("x", 30_000))
	settle()
	f.wantTooLarge()
	return f
}

func TestGetAsksRedisWhileTheMirrorIsTooLarge(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := overfilled(t, staleFor(time.Hour))
		f.redis.SetLatency(time.Millisecond)
		for _, key := range Numbered("added", 500) { // for long enough that several scans overflow
			_ = f.wantError(key, nearcache.ErrNotFound)
			f.set(key, "v")
			if item, err := f.GetItem(t.Context(), key); err != nil || item.Source != nearcache.FromRedis || item.Stale {
				t.Fatalf("%+v, %v", item, err)
			}
			settle()
		}
		if s := f.Stats(); !errors.Is(s.Err, mirror.ErrTooLarge) {
			t.Errorf("%+v", s)
		}
		if reason := f.client.Health().Reason; !strings.Contains(reason, "too large") {
			t.Errorf("Health has the reason %q", reason)
		}

		f.set("leased", l2.NewLease(""), "PX", "60000")
		_ = f.wantError("leased", mirror.ErrLeased)
		time.AfterFunc(timeout/2, func() { f.set("leased", "stored") })
		f.want("leased", "stored")

		Check(t, f.Close(t.Context()))
		f.wantDown(nearcache.ErrClosed)
	})
}

func TestGetFailsIfTheMirrorIsTooLargeAndRedisGivesNoAnswer(t *testing.T) {
	for name, fault := range map[string]func(*Memory){
		"down":  (*Memory).Kill,
		"hangs": func(m *Memory) { m.Freeze(memory.All) },
	} {
		RunVirtual(t, name, func(t *testing.T) {
			f := overfilled(t, staleFor(time.Hour))
			fault(f.redis)
			defer f.redis.Freeze(memory.None)
			for _, want := range []error{mirror.ErrTooLarge, nearcache.ErrUnavailable} {
				within(t, timeout, func() { _ = f.wantError("k", want) })
			}
		})
	}
}

// Redis pushes the keys of all databases. Their names alone exceed the limit of the backlog, so a scan replaces it.
func TestWritesToAnotherDatabaseAreNoOverflow(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := filled(t, items{"k": "v"})
		bytes, w, other := f.Stats().Bytes, watchOf(t, f.Mirror, func() {}), f.redis.Client(t)
		f.redis.Freeze(memory.Data)
		commands := rueidis.Commands{other.B().Select().Index(1).Build()}
		for _, key := range Numbered(Prefix+strings.Repeat("x", 10_000), 150) {
			commands = append(commands, other.B().Set().Key(key).Value("v").Build())
		}
		for _, result := range other.DoMulti(t.Context(), commands...) {
			Check(t, result.Error())
		}
		settle()
		if s := f.Stats(); s.Bytes != bytes {
			t.Errorf("%+v", s)
		}
		f.set("unmarked", "v")
		f.do("DEL", Prefix+"k")
		settle()
		f.redis.Freeze(memory.None)
		time.Sleep(2 * bound)
		atOnce(t, func() { f.wantAll(items{"unmarked": "v"}) })
		if w.want(t, items{"unmarked": "v"}); f.Stats().Scans != 2 {
			t.Errorf("%+v", f.Stats())
		}
		_ = f.wantError("k", nearcache.ErrNotFound)
	})
}
