package causality_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// fenceTime is the longest that a fence takes: two round trips, after one that is under way.
const fenceTime = 3 * ms

// fenced returns the accesses whose reads wait for a fence. A drop-in client asks Redis instead.
func fenced() map[string]func(*fleet) access {
	all := everyAccess()
	for name := range all {
		if strings.HasPrefix(name, "Do") {
			delete(all, name)
		}
	}
	return all
}

// want returns a handler that requires a value.
func (f *fleet) want(a access, value string) func(context.Context) {
	return func(ctx context.Context) {
		if got := a.value(ctx); got != value {
			f.Errorf("the handler read %q", got)
		}
	}
}

// The messages are too far apart to share a fence by chance.
func TestABusyTopicSpacesItsFences(t *testing.T) {
	for name, open := range fenced() {
		RunVirtual(t, name, func(t *testing.T) {
			f := newFleet(t)
			a := open(f)
			f.settle(a)
			commands := f.countCommands()
			lag := f.pace(800, 5*ms/2, f.want(a, "old"))
			if perSecond := commands.Load() / 2; perSecond > 150 || lag > 15*ms+fenceTime {
				t.Errorf("%d commands a second, and a lag of %v", perSecond, lag)
			}
		})
	}
}

func TestABusyTopicsHandlerSeesEachWrite(t *testing.T) {
	for name, open := range everyAccess() {
		RunVirtual(t, name, func(t *testing.T) {
			f := newFleet(t)
			f.route.DelayLinks(2 * ms)
			a, read := open(f), make(chan string)
			f.settle(a)
			f.handle(func(ctx context.Context, _ broadcast.Message) { read <- a.value(ctx) })
			value := "old"
			for i := range 60 {
				if i%20 == 19 {
					value += "+"
					Check(t, a.write(t.Context(), value))
				}
				f.publish()
				if got := <-read; got != value {
					t.Fatalf("the handler read %q after the write of %q", got, value)
				}
			}
		})
	}
}

func TestAQuietTopicWaitsForNoTurn(t *testing.T) {
	for name, open := range fenced() {
		for topic, c := range map[string]struct {
			messages int
			interval time.Duration
		}{"steady": {50, 20 * ms}, "a short burst": {8, fenceTime}} {
			RunVirtual(t, name+"/"+topic, func(t *testing.T) {
				f := newFleet(t)
				a := open(f)
				f.settle(a)
				lag := f.pace(c.messages, c.interval, func(ctx context.Context) {
					time.Sleep(time.Nanosecond) // as on a real clock; otherwise each lookup of a tagged read would fence
					f.want(a, "old")(ctx)
				})
				if lag > fenceTime {
					t.Errorf("a handler ended %v after its message", lag)
				}
			})
		}
	}
}

func TestAHandlersFreshReadWaitsForNoTurn(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFleet(t)
		writer, reader := f.caches()
		a := f.alone(writer, reader)
		f.settle(a)
		a.read = func(ctx context.Context) (string, error) { return reader.Get(ctx, key, nearcache.Fresh()) }
		if lag := f.pace(100, fenceTime, f.want(a, "old")); lag > fenceTime {
			t.Errorf("a handler ended %v after its message", lag)
		}
	})
}

// Only a session whose own fence has failed leaves the fence to its reads.
func TestASessionWaitsForNoTurn(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFleet(t)
		a := plain(f)
		f.settle(a)
		for range 100 {
			brief, cancel := context.WithTimeout(t.Context(), ms/10)
			request := context.WithoutCancel(f.beginUnfenced(brief, "token"))
			cancel()
			began := time.Now()
			if got := a.value(request); got != "old" || time.Since(began) > fenceTime {
				t.Fatalf("the session read %q after %v", got, time.Since(began))
			}
		}
		time.Sleep(nearcache.DefaultMaxStaleness + ms) // the marks of the sessions end
	})
}

func TestAHandlerWaitsForNoTurnWhileRedisIsDown(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFleet(t, servesStale)
		a := plain(f)
		f.settle(a)
		f.stopRedis()
		if lag := f.pace(400, 5*ms/2, f.want(a, "old")); lag > 0 {
			t.Errorf("a handler ended %v after its message", lag)
		}
	})
}
