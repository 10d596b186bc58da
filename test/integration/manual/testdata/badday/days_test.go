// Package badday runs the manual's writing blocks under faults. A block changes one user on the first of two nodes.
// Afterwards the second node must read what the source holds.
//
// Time is virtual, and stands still while a database works. testBadDays adds the blocks and the Test functions.
package badday

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

func TestMain(m *testing.M) { leakcheck.Main(m) }

type User struct {
	ID   uint
	Name string
	Team int
}

const (
	id      = 42
	idText  = "42"
	oldName = " old " // one recipe trims it
	absent  = "(absent)"
)

// The blocks use these variables of the first node, so the tests cannot run in parallel.
var (
	client *nearcache.Client
	config nearcache.ConfigOf[int64, User]
	users  *nearcache.CacheOf[int64, User]
)

type moment int

const (
	never moment = iota
	beforeCall
	beforeCommit
	afterCommit
)

// A day says when each fault happens.
type day struct {
	cancel, outage, secondWriter moment
	lostReply                    bool // the commit succeeds, but returns an error
	lateCommit                   bool // loaders see the commit only after the block has returned
}

var days = map[string]day{
	"good":                        {},
	"cancelled before the call":   {cancel: beforeCall},
	"cancelled before the commit": {cancel: beforeCommit},
	"cancelled during the commit": {cancel: afterCommit, lostReply: true},
	"cancelled after the commit":  {cancel: afterCommit},
	"the commit comes late":       {cancel: afterCommit, lostReply: true, lateCommit: true},
	"Redis is down":               {outage: beforeCall},
	"Redis fails at the commit":   {outage: afterCommit},
	"cancelled without Redis":     {cancel: afterCommit, outage: afterCommit},
	"a second writer is first":    {secondWriter: beforeCall},
	"a second writer overtakes":   {secondWriter: afterCommit},
}

// A promise is what a page says about a block's errors.
type promise int

const (
	needsNoRepeat promise = iota // the cache is right even after an error
	hidesOutage                  // the same, and an outage causes no error
	repeatAfterError
)

// A recipe calls a block.
type recipe struct {
	run     func(context.Context) error
	want    string // the source's row after run has returned nil
	promise promise
	finally func() // makes further checks; optional
}

// A source holds the user. Its functions meet no fault.
type source struct {
	load   func(ctx context.Context, id int64) (User, error)
	rename func(name string) error
}

// A world is the state of one recipe on one day.
type world struct {
	*testing.T
	day
	source
	faults        *nearcachetest.Faults // between both nodes and Redis
	cancelRequest context.CancelFunc
	reached       moment
	oldRow        atomic.Pointer[User] // what loaders get until a late commit takes effect

	second     *nearcache.Client
	read       func(context.Context) (User, error) // on the second node
	invalidate func(context.Context) error         // on the second node, after its own commit
}

func runDays(t *testing.T, newSource func(*world) source, recipes map[string]func(*world) recipe) {
	for recipeName, newRecipe := range recipes {
		for dayName, day := range days {
			t.Run(recipeName+"/"+dayName, func(t *testing.T) {
				virtualtime.Test(t, func(t *testing.T) {
					w := newWorld(t, day, newSource)
					w.test(newRecipe(w))
				})
			})
		}
	}
}

func newWorld(t *testing.T, day day, newSource func(*world) source) *world {
	w := &world{T: t, day: day, faults: nearcachetest.NewFaults(t)}
	w.source = newSource(w)
	redis := nearcachetest.NewRedis(t)
	options := nearcache.Options{Prefixes: []string{"user:", "profile:", "greeting:", "orders:", "login:"}}
	options.Redis.DialCtxFn = w.faults.Dial
	client = redis.NewClient(t, options)
	w.second = redis.NewClient(t, options)
	config = nearcache.ConfigOf[int64, User]{
		Name: "users", Prefix: "user:", TTL: time.Hour, Load: w.beforeLateCommit(w.load), LoadTimeout: time.Minute,
	}
	return w
}

type loader = func(ctx context.Context, id int64) (User, error)

// beforeLateCommit hides a late commit from a loader until that commit takes effect.
func (w *world) beforeLateCommit(load loader) loader {
	return func(ctx context.Context, id int64) (User, error) {
		if old := w.oldRow.Load(); old != nil {
			return *old, nil
		}
		return load(ctx, id)
	}
}

// finishLateCommit lets the second node cache the old row after the block's invalidation. The commit then takes effect.
func (w *world) finishLateCommit() {
	time.Sleep(100 * time.Millisecond)
	w.wantCached(oldName)
	time.Sleep(400 * time.Millisecond)
	w.oldRow.Store(nil)
	time.Sleep(time.Second) // the node repeats the deletion
}

func (w *world) test(r recipe) {
	w.wantCached(oldName)
	request, cancel := context.WithCancel(w.Context())
	defer cancel()
	w.cancelRequest = cancel
	w.reach(beforeCall)
	err := r.run(request)
	if err != nil && !w.excusesError(r.promise) {
		w.Errorf("the block failed: %v", err)
	}
	if w.reached != afterCommit && err == nil {
		w.Error("the block succeeded without a commit")
	}
	w.reached = afterCommit // a repeat meets no fault

	if w.lateCommit {
		w.finishLateCommit()
	}
	if w.outage != never {
		w.endOutage()
	}
	if err != nil && r.promise == repeatAfterError {
		err = r.run(w.Context())
		testutil.Check(w, err)
	}
	time.Sleep(nearcache.DefaultMaxStaleness + time.Millisecond)

	row := w.describe(w.load(w.Context(), id))
	if err == nil && w.secondWriter == never && row != r.want {
		w.Errorf("the block succeeded, but the source has %q, want %q", row, r.want)
	}
	w.wantCached(row)
	if r.finally != nil {
		r.finally()
	}
}

func (d day) excusesError(p promise) bool {
	return d.cancel != never || d.lateCommit || d.outage != never && p != hidesOutage
}

// commit surrounds the first node's commit with the day's faults.
func (w *world) commit(commit func() error) error {
	if w.reached == afterCommit {
		return commit()
	}
	w.reach(beforeCommit)
	err := commit()
	w.reach(afterCommit)
	if w.lostReply {
		return context.Canceled
	}
	return err
}

// reach causes the faults of a moment. The second node then reads, and so undoes an invalidation that came too early.
func (w *world) reach(now moment) {
	w.reached = now
	if w.lateCommit && now == beforeCommit {
		w.oldRow.Store(&User{ID: 42, Name: oldName})
	}
	if w.cancel == now {
		w.cancelRequest()
	}
	if w.outage == now {
		w.faults.RefuseConnections()
		w.faults.Cut(nearcachetest.Links | nearcachetest.Data)
	}
	if w.secondWriter == now {
		if err := errors.Join(w.rename("second"), w.invalidate(w.Context())); err != nil {
			w.Errorf("the second writer failed: %v", err)
		}
	}
	synctest.Wait()
	ctx, cancel := context.WithTimeout(w.Context(), 100*time.Millisecond)
	defer cancel()
	_, _ = w.read(ctx) // fails if it waits for a running Store
}

func (w *world) endOutage() {
	time.Sleep(5 * time.Second) // longer than any call's own retries
	w.faults.AcceptConnections()
	testutil.Eventually(w, "both nodes have recovered", func() bool {
		health := client.Health()
		return health.Ready && health.Undelivered.Keys == 0 && w.second.Health().Ready
	})
}

func (w *world) wantCached(want string) {
	w.Helper()
	if got := w.describe(w.read(w.Context())); got != want {
		w.Errorf("the second node reads %q, want %q", got, want)
	}
}

func (w *world) describe(user User, err error) string {
	w.Helper()
	if errors.Is(err, nearcache.ErrNotFound) {
		return absent
	}
	testutil.Check(w, err)
	if user.Team != 0 {
		return fmt.Sprintf("%s/%d", user.Name, user.Team)
	}
	return user.Name
}

// openUsers opens a cache with config on both nodes, and returns that of the second. A reader may have pasted the
// settings for write-through, so a block that only invalidates must not call Remove.
func (w *world) openUsers() *nearcache.CacheOf[int64, User] {
	if config.Remove == nil {
		config.Remove = func(context.Context, int64) error {
			w.Error("the block deletes the row of a write-through cache: call Invalidate instead of Delete")
			return nil
		}
	}
	users = must(nearcache.New(client, config))
	second := must(nearcache.New(w.second, config))
	watch(w, second, id)
	return second
}

// keyedBy returns config for another type of key. Every key names the one user.
func keyedBy[K comparable]() nearcache.ConfigOf[K, User] {
	load, remove := config.Load, config.Remove
	keyed := nearcache.ConfigOf[K, User]{
		Name: config.Name, Prefix: config.Prefix, TTL: config.TTL,
		LoadTimeout: config.LoadTimeout, NotFound: config.NotFound,
		Load: func(ctx context.Context, _ K) (User, error) { return load(ctx, id) },
	}
	if remove != nil {
		keyed.Remove = func(ctx context.Context, _ K) error { return remove(ctx, id) }
	}
	return keyed
}

// watch selects the item that the second node reads and invalidates.
func watch[K comparable](w *world, cache *nearcache.CacheOf[K, User], key K) {
	w.read = func(ctx context.Context) (User, error) { return cache.Get(ctx, key) }
	w.invalidate = func(ctx context.Context) error { return cache.Invalidate(ctx, key) }
}

func must[V any](value V, err error) V {
	if err != nil {
		panic(err)
	}
	return value
}
