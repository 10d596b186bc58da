// This file has the recipes with SQL, and the names that their blocks use.
package badday

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/test/services/sqltest"
)

var (
	db        *sql.DB
	orm       *gorm.DB
	direct    *gorm.DB // meets no fault
	usersByID *nearcache.CacheOf[uint, User]
	greetings *nearcache.CacheOf[int64, User]
	orders    *nearcache.Tagged[[]Order]
)

func postgreSQL(t *testing.T) func(*world) source { return tableOn(sqltest.StartPostgres(t)) }

func mariaDB(t *testing.T) func(*world) source { return tableOn(sqltest.StartMariaDB(t)) }

func tableOn(server sqltest.Server) func(*world) source {
	return func(w *world) source {
		db, orm = server.Open(w.T, w.commit)
		_, direct = server.Open(w.T, nil)
		testutil.Check(w, direct.Migrator().DropTable(&User{}))
		testutil.Check(w, direct.Migrator().CreateTable(&User{}))
		testutil.Check(w, direct.Create(&User{ID: 42, Name: oldName}).Error)
		return source{
			load: func(_ context.Context, id int64) (user User, err error) {
				err = direct.First(&user, "id = ?", id).Error
				if errors.Is(err, gorm.ErrRecordNotFound) {
					err = nearcache.ErrNotFound
				}
				return user, err
			},
			rename: func(name string) error { return direct.Model(&User{ID: 42}).Update("name", name).Error },
		}
	}
}

// runDaysWithPool adds a day on which each block times out in the pool's queue.
func runDaysWithPool(t *testing.T, newSource func(*world) source, recipes map[string]func(*world) recipe) {
	runDays(t, newSource, recipes)
	for name, newRecipe := range recipes {
		t.Run(name+"/the pool is full", func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				w := newWorld(t, day{}, newSource)
				w.testFullPool(newRecipe(w))
			})
		})
	}
}

// A block without a connection must not invalidate. A write-through cache cannot tell, so it must limit its loads.
func (w *world) testFullPool(r recipe) {
	w.wantCached(oldName)
	testutil.Check(w, w.rename("reloaded")) // only an invalidation reveals this change
	db.SetMaxOpenConns(1)
	defer must(db.Conn(w.Context())).Close()

	request, cancel := context.WithTimeout(w.Context(), time.Second)
	defer cancel()
	if err := r.run(request); !errors.Is(err, context.DeadlineExceeded) {
		w.Errorf("the block returned %v, want a timeout", err)
	}
	time.Sleep(3 * time.Second) // for a second deletion
	if config.Store == nil {
		w.wantCached(oldName)
	} else if config.MaxConcurrentLoads == 0 {
		w.Error("the write-through cache has no MaxConcurrentLoads")
	}
}

// commitAndDelete returns the recipe of a block that leaves a pending deletion to the node.
func (w *world) commitAndDelete(want string, block func(context.Context) error) recipe {
	w.openUsers()
	return recipe{run: block, want: want, promise: hidesOutage}
}

// commitByID is commitAndDelete for a block whose cache has the keys of GORM.
func (w *world) commitByID(want string, block func(context.Context) error) recipe {
	r := w.commitAndDelete(want, block)
	testutil.Check(w, users.Close(w.Context()))
	usersByID = must(nearcache.New(client, keyedBy[uint]()))
	return r
}

func guideRename(w *world) recipe {
	return w.commitAndDelete("new", func(ctx context.Context) error { return rename(ctx, id, "new") })
}

func visibleRename(w *world) recipe {
	r := w.commitAndDelete("new", func(ctx context.Context) error { return renameOnAllNodes(ctx, id, "new") })
	r.promise = needsNoRepeat
	return r
}

func guideHandler(w *world) recipe {
	return w.commitAndDelete("new", func(ctx context.Context) error {
		request, response := httptest.NewRequestWithContext(ctx, "PUT", "/?name=new", nil), httptest.NewRecorder()
		request.SetPathValue("id", "0"+idText) // another spelling of the same row
		serveRename(response, request)
		if response.Code != http.StatusNoContent {
			return errors.Join(fmt.Errorf("status %d", response.Code), ctx.Err())
		}
		return nil
	})
}

func explicitCommit(w *world) recipe {
	return w.commitAndDelete("new", func(ctx context.Context) error { return renameAndCommit(ctx, id, "new") })
}

func joinedRename(w *world) recipe {
	return w.commitAndDelete("new", func(ctx context.Context) error {
		return withTransaction(ctx, func(ctx context.Context) error { return renameInContext(ctx, id, "new") })
	})
}

func lockedRow(w *world) recipe {
	return w.commitAndDelete("new", func(ctx context.Context) error {
		return changeName(ctx, id, func(string) string { return "new" })
	})
}

// The platform may freeze the node after the response. So unless Redis is down, the handler leaves no work behind.
func frozenHandler(w *world) recipe {
	w.openUsers()
	late := w.lateCommit
	w.lateCommit = false // the handler outlasts a late commit, so this recipe ends that commit itself
	return recipe{want: "new", run: func(ctx context.Context) error {
		var commit sync.WaitGroup
		defer commit.Wait()
		if late {
			w.oldRow.Store(&User{ID: 42, Name: oldName})
			commit.Go(w.finishLateCommit)
		}
		request, response := httptest.NewRequestWithContext(ctx, "POST", "/?name=new", nil), httptest.NewRecorder()
		request.SetPathValue("id", "0"+idText) // another spelling of the same row
		handleRename(response, request)

		succeeded := response.Code == http.StatusNoContent
		if succeeded || w.outage == never {
			w.wantNothingPending()
		}
		if !succeeded {
			return errors.Join(fmt.Errorf("status %d", response.Code), ctx.Err())
		}
		return nil
	}}
}

func (w *world) wantNothingPending() {
	w.Helper()
	ctx, cancel := context.WithTimeout(w.Context(), time.Millisecond)
	defer cancel()
	if err := client.WaitPending(ctx); err != nil {
		w.Errorf("a freeze would stop an invalidation: %v", err)
	}
}

type Order struct{ ID, Customer string }

// changeList returns the recipe of a block that changes the orders of the customers 7 and 8. At first, 7 has one order,
// and 8 has an empty page. The world sees both pages as the name of one user.
func (w *world) changeList(want string, block func(context.Context) error) recipe {
	first := Order{ID: oldName, Customer: "7"}
	testutil.Check(w, direct.Migrator().DropTable(&Order{}))
	testutil.Check(w, direct.Migrator().CreateTable(&Order{}))
	testutil.Check(w, direct.Create(&first).Error)
	loadPage := func(_ context.Context, key string) (page []Order, err error) {
		customer, _, _ := strings.Cut(key, ":")
		if w.oldRow.Load() != nil {
			return slices.DeleteFunc([]Order{first}, func(o Order) bool { return o.Customer != customer }), nil
		}
		err = direct.Order("length(id)").Find(&page, "customer = ?", customer).Error
		return page, err
	}
	asUser := func(ctx context.Context, get func(context.Context, string) ([]Order, error)) (User, error) {
		var names []string
		seven, err7 := get(ctx, "7:1")
		for _, order := range seven {
			names = append(names, order.ID)
		}
		eight, err8 := get(ctx, "8:1")
		for _, order := range eight {
			names = append(names, "8 has"+order.ID)
		}
		return User{Name: strings.Join(names, ",")}, errors.Join(err7, err8)
	}

	writer := client
	client = w.second // newOrders uses this variable
	second := must(newOrders(loadPage))
	client = writer
	orders = must(newOrders(loadPage))
	cachedPage := func(ctx context.Context, key string) ([]Order, error) { return second.Get(ctx, key) }
	w.read = func(ctx context.Context) (User, error) { return asUser(ctx, cachedPage) }
	w.invalidate = func(ctx context.Context) error { return second.InvalidateTag(ctx, "customer:7") }
	w.load = func(ctx context.Context, _ int64) (User, error) { return asUser(ctx, loadPage) }
	w.rename = func(name string) error { return direct.Create(&Order{ID: name, Customer: "7"}).Error }
	return recipe{run: block, want: want, promise: hidesOutage}
}

func listInsert(w *world) recipe {
	return w.changeList("new,"+oldName, func(ctx context.Context) error { return addOrder(ctx, "new", "7") })
}

// moveOrders changes both pages of changeList.
func moveOrders(ctx context.Context, tx *gorm.DB) error {
	err := tx.Model(&Order{ID: oldName}).Update("customer", "8").Error
	return errors.Join(err, orders.InvalidateTag(ctx, "customer:7", "customer:8"))
}

func gormTags(w *world) recipe {
	return w.changeList("8 has"+oldName, func(ctx context.Context) error { return inORM(ctx, moveOrders) })
}

func nestedTags(w *world) recipe { return w.changeList("8 has"+oldName, inNestedScope(moveOrders)) }

// inNestedScope returns a block whose inner scope sends before the commit, so the outer scope must send again.
func inNestedScope(do func(context.Context, *gorm.DB) error) func(context.Context) error {
	return func(ctx context.Context) error {
		return inORM(ctx, func(ctx context.Context, tx *gorm.DB) error {
			_, err := nearcache.DeferInvalidations(ctx, func(ctx context.Context) error { return do(ctx, tx) })
			return err
		})
	}
}

func hotRow(w *world) recipe {
	return w.commitAndDelete("new", func(ctx context.Context) error { return renameHotRow(ctx, id, "new") })
}

func gormSave(w *world) recipe {
	config.NotFound = gorm.ErrRecordNotFound
	config.Load = w.beforeLateCommit(func(ctx context.Context, id int64) (User, error) { return load(ctx, uint(id)) })
	return w.commitByID("new", func(ctx context.Context) error { return save(ctx, &User{ID: 42, Name: "new"}) })
}

func gormCondition(w *world) recipe {
	return w.commitByID(oldName+"/7", func(ctx context.Context) error { return moveTeam(ctx, 0, 7) })
}

func nestedSave(w *world) recipe {
	return w.commitByID("new", inNestedScope(func(ctx context.Context, tx *gorm.DB) error {
		return errors.Join(tx.Save(&User{ID: 42, Name: "new"}).Error, usersByID.Invalidate(ctx, 42))
	}))
}

func erasure(w *world) recipe {
	config.FailSafe.MaxAge = time.Hour
	w.openUsers()
	return recipe{want: absent, promise: repeatAfterError, run: func(ctx context.Context) error { return erase(ctx, id) }}
}

func computedItem(w *world) recipe {
	open := func(client *nearcache.Client, input *nearcache.CacheOf[int64, User]) *nearcache.CacheOf[int64, User] {
		return must(nearcache.New(client, nearcache.ConfigOf[int64, User]{
			Name: "greetings", Prefix: "greeting:", TTL: time.Hour,
			Load: func(ctx context.Context, id int64) (User, error) { return input.Get(ctx, id) },
		}))
	}
	input := w.openUsers()
	greetings = open(client, users)
	computed := open(w.second, input)
	watch(w, computed, id)
	w.invalidate = func(ctx context.Context) error {
		return errors.Join(input.Invalidate(ctx, id), computed.Invalidate(ctx, id))
	}
	return recipe{want: "new", promise: hidesOutage, run: func(ctx context.Context) error {
		return renameInBoth(ctx, id, "new")
	}}
}

// wantBothErrors checks the error of a write to a missing row.
func (w *world) wantBothErrors(call string, err error) {
	w.Helper()
	if !errors.Is(err, nearcache.ErrNotFound) || !errors.Is(err, sql.ErrNoRows) {
		w.Errorf("%s of a missing user returned %v, which must match ErrNotFound and sql.ErrNoRows", call, err)
	}
}

func storeRow(w *world) recipe {
	config.NotFound = sql.ErrNoRows
	setWriteThrough()
	second := w.openUsers()
	return recipe{
		want: "new",
		run:  func(ctx context.Context) error { return users.Set(ctx, id, User{Name: "new"}) },
		finally: func() {
			w.wantBothErrors("Set", users.Set(w.Context(), 43, User{Name: "nobody"}))
			if got := w.describe(second.Get(w.Context(), 43)); got != absent {
				w.Errorf("a missing user is cached as %q", got)
			}
		},
	}
}

func removeRow(w *world) recipe {
	setWriteThrough()
	w.openUsers()
	return recipe{want: absent, run: func(ctx context.Context) error { return users.Delete(ctx, id) }}
}

func updateRow(w *world) recipe {
	config.NotFound = sql.ErrNoRows
	setWriteThrough()
	w.openUsers()
	return recipe{want: "old", run: trimName, finally: func() {
		testutil.Check(w, users.Delete(w.Context(), id))
		w.wantBothErrors("Update", trimName(w.Context()))
	}}
}
