// This file has the recipes without SQL, and the names that their blocks use.
package badday

import (
	"context"
	"database/sql"
	"errors"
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

type (
	Database struct{ Folder string }
	UserID   struct {
		Tenant string
		Number int64
	}
)

var (
	database   Database
	db         binlogSource
	logins     *nearcache.Cache[User]
	publishKey func(ctx context.Context, id string) error
)

func loadTenantUser(ctx context.Context, _ UserID) (User, error) { return queryUser(ctx, id) }

func userFile() string { return filepath.Join(database.Folder, id+".txt") }

func queryUser(context.Context, string) (User, error) {
	name, err := os.ReadFile(userFile())
	return User{Name: string(name)}, err
}

// folder keeps the user in a file, as the tutorial does.
func folder(t *testing.T) func(*world) source {
	database.Folder = t.TempDir()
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

func tutorialRename(w *world) recipe {
	w.openUsers()
	return recipe{want: "new", promise: hidesOutage, run: w.withoutCommit(func(ctx context.Context) error {
		return Rename(ctx, database, users, id, "new")
	})}
}

func tag(w *world) recipe {
	w.watch(must(nearcache.NewTagged(w.second, config, tenantTags)), "acme:42")
	return w.afterRename(needsNoRepeat, invalidateTenant)
}

func emptying(w *world) recipe {
	w.openUsers()
	w.lateCommit = false // a limit on the page: the node does not repeat a scan
	return w.afterRename(hidesOutage, emptyUsers)
}

func cacheAside(w *world) recipe {
	config.NoMarkers = true
	w.watch(must(nearcache.New(w.second, config)), id)
	return w.afterRename(needsNoRepeat, adopt)
}

// The old nodes must get their message on every day.
func oldChannel(w *world) recipe {
	w.openUsers()
	published := false
	publishKey = func(ctx context.Context, _ string) error {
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
			publishKey = func(context.Context, string) error {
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
		return handleEvent(ctx, "a GTID", []string{"user:" + id})
	})}
}

func reloading(w *world) recipe {
	w.openUsers()
	return w.afterRename(repeatAfterError, func(ctx context.Context) error {
		_, err := recipes.Reload(ctx, users, id)
		return err
	})
}

// Only Redis holds a login. So a failed renewal must not delete it, and no renewal may undo another writer's change.
func renewal(w *world) recipe {
	config.Load, config.TTL = nil, time.Minute
	second := w.openUsers()
	logins = users
	w.invalidate = func(ctx context.Context) error { return second.Set(ctx, id, must(w.load(ctx, id))) }
	testutil.Check(w, logins.Set(w.Context(), id, User{Name: oldName}))
	var err error
	return recipe{
		want: oldName,
		run: w.withoutCommit(func(ctx context.Context) error {
			err = renew(ctx, id)
			return err
		}),
		finally: func() {
			if err == nil {
				time.Sleep(config.TTL)
				w.wantCached(must(w.load(w.Context(), id)).Name)
			}
		},
	}
}
