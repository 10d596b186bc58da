package pending

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/localcache"
)

// A fake is a RepeatStore with one Primary.
type fake struct {
	queue            *Queue // only for its tickets
	restarts, queued atomic.Int64
	down             atomic.Bool
}

func (f *fake) Owner(string) Primary                 { return f }
func (f *fake) IsUnopened(string) bool               { return false }
func (f *fake) MayFailOver() bool                    { return true }
func (f *fake) Repeatable(key string) (string, bool) { return key, true }
func (f *fake) Prepare(string, time.Duration) Entry  { return Entry{} }
func (f *fake) Queue(string, string, Entry) bool     { return f.queued.Add(1) > 0 }
func (f *fake) NewTicket() Ticket                    { return f.queue.NewTicket() }
func (f *fake) Address() string                      { return "primary" }
func (f *fake) RunID() string                        { return strconv.FormatInt(f.restarts.Load(), 10) }
func (f *fake) InTopology() bool                     { return true }
func (f *fake) IsPlaceholder() bool                  { return false }

func (f *fake) SampleReplication(context.Context) (servers.ReplicationSample, bool) {
	return servers.ReplicationSample{Began: localcache.Now()}, !f.down.Load()
}

func (f *fake) SurvivalCheck() func(context.Context, []Stored) []bool {
	return func(_ context.Context, writes []Stored) []bool { return []bool{writes[0].Is([]byte("held"))} }
}

func TestWhatIsRepeated(t *testing.T) {
	type step func(*Repeats, *fake)
	keys := []string{"k"}
	del := func(r *Repeats, _ *fake) { r.WriteAndRemember(keys, func() []error { return nil }) }
	cancelled := func(r *Repeats, _ *fake) { r.ScheduleSecondDeletion(keys, 0) }
	outage := func(_ *Repeats, f *fake) { f.down.Store(true) }
	restart := func(_ *Repeats, f *fake) { f.restarts.Add(1); f.down.Store(false) }
	wait := func(d time.Duration) step { return func(*Repeats, *fake) { time.Sleep(d) } }
	set := func(err error, meanwhile step) step {
		return func(r *Repeats, f *fake) {
			r.Supersede(keys, func() []error { meanwhile(r, f); return []error{err} })
		}
	}
	store := func(value string) step {
		return func(r *Repeats, _ *fake) {
			_, _ = r.WriteThrough("k", []byte(value), time.Hour, func() (bool, error) { return true, nil })
		}
	}
	refused := errors.New("refused")
	for name, c := range map[string]struct {
		steps []step
		want  int64
	}{
		"no failover":             {[]step{del}, 0},
		"a recent deletion":       {[]step{del, wait(9 * time.Second), restart}, 1},
		"an old deletion":         {[]step{del, wait(12 * time.Second), restart}, 0},
		"a long outage":           {[]step{del, outage, wait(4 * time.Minute), restart}, 1},
		"too long an outage":      {[]step{del, outage, wait(6 * time.Minute), restart}, 0},
		"a later Set":             {[]step{del, set(nil, wait(0)), restart}, 1},
		"a failed Set":            {[]step{del, set(refused, wait(0)), restart}, 1},
		"a deletion during a Set": {[]step{set(nil, del), restart}, 1},
		"a Store that survives":   {[]step{store("held"), restart}, 0},
		"a lost Store":            {[]step{store("lost"), restart}, 1},
		"cancelled twice":         {[]step{cancelled, cancelled}, 1},
		"cancelled, a slow Set":   {[]step{cancelled, set(nil, wait(2*RepeatDelay))}, 0},
		"cancelled, a failed Set": {[]step{cancelled, set(refused, wait(2*RepeatDelay))}, 1},
		"cancelled during a Set":  {[]step{set(nil, cancelled)}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				f := &fake{queue: New(Config{})}
				r := NewRepeats(f, slog.New(slog.DiscardHandler))
				for _, do := range c.steps {
					do(r, f)
				}
				time.Sleep(time.Minute)
				if got := f.queued.Load(); got != c.want {
					t.Errorf("%d repeats, want %d", got, c.want)
				}
				ended, cancel := context.WithCancel(t.Context())
				cancel()
				if err := f.queue.Wait(ended, nil); err != nil {
					t.Errorf("a second deletion has kept its ticket: %v", err)
				}
				r.StopWatchingFailovers(t.Context())
			})
		})
	}
}
