// This file has the recipes without SQL, and the names that their blocks use.
package badday

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/examples/recipes"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

type UserID struct {
	Tenant string
	Number int64
}

var (
	userFolder string
	db         binlogSource
	publishKey func(ctx context.Context, id int64) error
)

func loadTenantUser(ctx context.Context, _ UserID) (User, error) { return queryUser(ctx, id) }

func userFile() string { return filepath.Join(userFolder, idText+".txt") }

func queryUser(context.Context, int64) (User, error) {
	name, err := os.ReadFile(userFile())
	return User{Name: string(name)}, err
}

// folder keeps the user in a file.
func folder(t *testing.T) func(*world) source {
	userFolder = t.TempDir()
	rename := func(name string) error { return os.WriteFile(userFile(), []byte(name), 0o600) }
	return func(w *world) source {
		testutil.Check(w, rename(oldName))
		return source{queryUser, rename}
	}
}

// afterRename returns the recipe of a block that only invalidates, and leaves the commit to its caller.
func (w *world) afterRename(p promise, block func(context.Context) error) recipe {
	return recipe{want: "new", promise: p, run: func(ctx context.Context) error {
		_ = w.commit(func() error { return w.rename("new") }) // the block also runs after an error
		return block(ctx)
	}}
}

// withoutCommit causes all faults before a block that has no commit to intercept.
func (w *world) withoutCommit(block func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		if w.reached != afterCommit { // a repeat meets no fault
			w.reach(beforeCommit)
			w.reach(afterCommit)
		}
		return block(ctx)
	}
}

func tag(w *world) recipe {
	second := must(nearcache.NewTagged(w.second, keyedBy[UserID](), tenantTags))
	watch(w, second.CacheOf, UserID{"acme", id})
	return w.afterRename(needsNoRepeat, invalidateTenant)
}

func emptying(w *world) recipe {
	w.openUsers()
	w.lateCommit = false // a limit on the page: the node does not repeat a scan
	return w.afterRename(hidesOutage, emptyUsers)
}

func cacheAside(w *world) recipe {
	config.NoMarkers = true
	watch(w, must(nearcache.New(w.second, config)), id)
	return w.afterRename(needsNoRepeat, adopt)
}

// The old nodes must get their message on every day.
func oldChannel(w *world) recipe {
	w.openUsers()
	published := false
	publishKey = func(ctx context.Context, _ int64) error {
		published = ctx.Err() == nil
		return ctx.Err()
	}
	r := w.afterRename(needsNoRepeat, func(ctx context.Context) error { return userChanged(ctx, users, id) })
	r.finally = func() {
		if !published {
			w.Error("the old nodes got no message")
		}
	}
	return r
}

// An old node reads Redis when it gets the message, so the deletion must have arrived by then.
func TestMessageFollowsASlowDeletion(t *testing.T) {
	const delay = 10 * time.Millisecond
	for _, timeout := range []time.Duration{0, delay / 2, time.Minute} {
		virtualtime.Test(t, func(t *testing.T) {
			w := newWorld(t, day{}, folder(t))
			w.openUsers()
			must(users.Get(t.Context(), id))
			w.faults.Stall(nearcachetest.Data, nearcachetest.ToServer)
			arrival := time.Now().Add(delay)
			time.AfterFunc(delay, w.faults.Heal)
			publishKey = func(context.Context, int64) error {
				if time.Now().Before(arrival) {
					t.Errorf("with a timeout of %v, the message overtakes the deletion", timeout)
				}
				return nil
			}
			request, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			testutil.Check(t, userChanged(request, users, id))
		})
	}
}

// A binlogSource stands in for a MySQL server that has sent an event, and makes its row visible only 1.5 s later.
type binlogSource struct{ *world }

// ExecContext waits for the event's transaction. Meanwhile the second node caches the old row.
func (s binlogSource) ExecContext(ctx context.Context, _ string, _ ...any) (sql.Result, error) {
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	_, _ = s.read(ctx)
	time.Sleep(1500 * time.Millisecond)
	return nil, s.rename("new")
}

func binlogEvent(w *world) recipe {
	w.openUsers()
	db = binlogSource{w}
	return recipe{want: "new", promise: repeatAfterError, run: w.withoutCommit(func(ctx context.Context) error {
		return handleEvent(ctx, "a GTID", []string{"user:" + idText})
	})}
}

func reloading(w *world) recipe {
	w.openUsers()
	return w.afterRename(repeatAfterError, func(ctx context.Context) error {
		_, err := recipes.Reload(ctx, users, id)
		return err
	})
}

func everydayCalls(w *world) recipe {
	w.openUsers()
	return w.afterRename(needsNoRepeat, readAndInvalidate)
}

// onLogin returns the recipe of a block that writes a login, whose token is idText. Only Redis holds a login, so Redis
// replaces the world's source. The login lasts for a minute, and reads as a user named after its user and its theme.
func (w *world) onLogin(want string, block func(ctx context.Context, token string) error) recipe {
	w.lateCommit = false // there is no database that could commit late
	logins = must(newLogins())
	second := must(nearcache.New(w.second, nearcache.Config[Login]{Name: "logins", Prefix: "login:", TTL: nearcache.DefaultTTL}))
	read := func(ctx context.Context, options ...nearcache.ReadOption) (User, error) {
		login, err := second.Get(ctx, loginKey(idText), options...)
		return User{Name: login.User + login.Theme}, err
	}
	w.read = func(ctx context.Context) (User, error) { return read(ctx) }
	w.load = func(ctx context.Context, _ int64) (User, error) {
		return read(ctx, nearcache.BypassL1|nearcache.NoStore)
	}
	w.rename = func(name string) error {
		return second.Set(w.Context(), loginKey(idText), Login{User: name}, nearcache.TTL(time.Minute))
	}
	w.invalidate = func(context.Context) error { return nil }
	testutil.Check(w, w.rename(oldName))
	run := w.withoutCommit(func(ctx context.Context) error { return block(ctx, idText) })
	return recipe{want: want, promise: repeatAfterError, run: run}
}

func newLogin(w *world) recipe {
	return w.onLogin("new", func(ctx context.Context, token string) error { return logIn(ctx, token, "new") })
}

func changedLogin(w *world) recipe {
	return w.onLogin(oldName+"dark", func(ctx context.Context, token string) error { return setTheme(ctx, token, "dark") })
}

func endedLogin(w *world) recipe { return w.onLogin(absent, logOut) }

func revokedLogin(w *world) recipe { return w.onLogin(absent, revoke) }

// A failed renewal must not delete the login, and no renewal may undo another writer's change.
func renewal(w *world) recipe {
	r := w.onLogin(oldName, renew)
	r.finally = func() {
		time.Sleep(time.Minute)
		if w.secondWriter == never {
			w.wantCached(oldName)
		} else {
			w.wantCached("second")
		}
	}
	return r
}
