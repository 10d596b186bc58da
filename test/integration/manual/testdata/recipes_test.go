// TestGuide runs these tests of the features' pages, and of the examples to which they link.
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/examples/recipes"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

var errDown = errors.New("the source is down")

// connect sets the page's variable client to a new node.
func connect(t *testing.T, redis *nearcachetest.Redis) {
	client = redis.NewClient(t, nearcache.Options{Prefixes: []string{"user:", "tenant:", "page:"}})
}

// A source gives the same answer for every key, and counts its calls.
type source[V any] struct {
	mu    sync.Mutex
	value V
	err   error
	calls int
}

func (s *source[V]) set(value V, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.value, s.err = value, err
}

func (s *source[V]) load(context.Context, string) (V, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls++
	return s.value, s.err
}

func (s *source[V]) wantCalls(t *testing.T, want int) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.calls != want {
		t.Errorf("the source had %d calls, want %d", s.calls, want)
	}
}

func TestMaxAge(t *testing.T) {
	for _, c := range []struct {
		directives []string
		age        string
		ttl        time.Duration
	}{
		{nil, "", 10 * time.Second},
		{[]string{"max-age=3600"}, "", 10 * time.Second},
		{[]string{`public, Max-Age="5"`}, "", 5 * time.Second},
		{[]string{"max-age=8", "s-maxage=5"}, "2", 3 * time.Second},
		{[]string{"max-age=0, s-maxage=6"}, "", 6 * time.Second},
		{[]string{"s-maxage=6, max-age=0"}, "", 6 * time.Second},
		{[]string{"s-maxage=0, max-age=6"}, "", 0},
		{[]string{"private, s-maxage=6"}, "", 0},
		{[]string{"max-age=5"}, "-3", 5 * time.Second},
		{[]string{"max-age=5"}, "9", 0},
		{[]string{"max-age=soon"}, "", 0},
		{[]string{"no-store"}, "", 0},
		{[]string{"no-cache"}, "", 0},
		{[]string{"private, max-age=5"}, "", 0},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				connect(t, nearcachetest.NewRedis(t))
				var upstream source[string]
				pages := must(nearcache.New(client, nearcache.Config[string]{
					Name: "pages", Prefix: "page:", TTL: 10 * time.Second,
					Load: func(ctx context.Context, key string) (string, error) {
						recipes.ObeyMaxAge(ctx, key, http.Header{"Cache-Control": c.directives, "Age": {c.age}})
						return upstream.load(ctx, key)
					},
				}))
				const margin = 100 * time.Millisecond
				must(pages.Get(ctx, "/"))
				if c.ttl > 0 {
					time.Sleep(c.ttl - margin)
					must(pages.Get(ctx, "/"))
					upstream.wantCalls(t, 1)
				}
				time.Sleep(2 * margin)
				must(pages.Get(ctx, "/"))
				upstream.wantCalls(t, 2)
			})
		})
	}
}

func TestReload(t *testing.T) {
	for _, failSafe := range []nearcache.FailSafe{{}, {MaxAge: time.Hour}} {
		virtualtime.Test(t, func(t *testing.T) {
			connect(t, nearcachetest.NewRedis(t))
			var database source[User]
			users := must(nearcache.New(client, nearcache.Config[User]{
				Name: "users", Prefix: "user:", Load: database.load, NegativeTTL: time.Minute, FailSafe: failSafe,
			}))
			for _, step := range []struct {
				row, read        string
				loadErr, readErr error
			}{
				{row: "Ada", read: "Ada"},
				{loadErr: errDown, read: "Ada"},
				{row: "Grace", read: "Grace"},
				{loadErr: nearcache.ErrNotFound, readErr: nearcache.ErrNotFound},
				{row: "Edith", read: "Edith"},
			} {
				database.set(User{Name: step.row}, step.loadErr)
				if user, err := recipes.Reload(ctx, users, "42"); user.Name != step.row || !errors.Is(err, step.loadErr) {
					t.Errorf("%+v: reload returned %q, %v", step, user.Name, err)
				}
				if user, err := users.Get(ctx, "42"); user.Name != step.read || !errors.Is(err, step.readErr) {
					t.Errorf("%+v: Get returned %q, %v", step, user.Name, err)
				}
			}
		})
	}
}

// docs/expiry.md says which option survives an outage of both Redis and the database.
func TestOutageOfRedisAndTheDatabase(t *testing.T) {
	const ttl = 10 * time.Second
	for _, failSafe := range []nearcache.FailSafe{{}, {MaxAge: time.Hour}} {
		virtualtime.Test(t, func(t *testing.T) {
			faults := nearcachetest.NewFaults(t)
			options := nearcache.Options{Prefixes: []string{"user:"}}
			options.OnDisconnect, options.StaleLimit = nearcache.ServeStale, time.Hour
			options.Redis.DialCtxFn = faults.Dial
			var database source[User]
			users := must(nearcache.New(nearcachetest.NewRedis(t).NewClient(t, options), nearcache.Config[User]{
				Name: "users", Prefix: "user:", Load: database.load,
				TTL: ttl, DetachedRefresh: true, StaleWhileRevalidate: time.Hour, FailSafe: failSafe,
			}))
			for must(users.GetItem(ctx, "42")).Source != nearcache.FromL1 {
				time.Sleep(time.Millisecond)
			}

			database.set(User{}, errDown)
			faults.RefuseConnections()
			faults.Cut(nearcachetest.Links | nearcachetest.Data)
			defer faults.Heal()
			time.Sleep(ttl / 2)
			if _, err := users.Get(ctx, "42"); err != nil {
				t.Errorf("%+v: within the TTL, the read fails: %v", failSafe, err)
			}
			time.Sleep(ttl)
			_, err := users.Get(ctx, "42")
			if got, want := err == nil, failSafe.MaxAge > 0; got != want {
				t.Errorf("%+v: after the TTL, the read succeeds: %t, want %t", failSafe, got, want)
			}
		})
	}
}

// A tagged cache has no FailSafe, so docs/expiry.md names StaleWhileRevalidate.
func TestTaggedListSurvivesAnOutageOfTheDatabase(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		connect(t, nearcachetest.NewRedis(t))
		var database source[string]
		config := nearcache.Config[string]{
			Name: "pages", Prefix: "page:", Load: database.load, TTL: time.Minute, DetachedRefresh: true, StaleWhileRevalidate: time.Hour,
		}
		pages := must(nearcache.NewTagged(client, config, func(string) []string { return []string{"customer:7"} }))
		database.set("orders", nil)
		must(pages.Get(ctx, "7:1"))
		database.set("", errDown)
		for range 3 {
			time.Sleep(5 * time.Minute)
			if page, err := pages.Get(ctx, "7:1"); page != "orders" || err != nil {
				t.Errorf("the read returns %q, %v", page, err)
			}
		}
	})
}

func TestDirectory(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		connect(t, nearcachetest.NewRedis(t))
		var owner source[string]
		var rows source[User]
		tenants := cachetest.WithKeys[int64](nearcache.Config[string]{Prefix: "tenant:", Load: owner.load})
		members := cachetest.WithKeys[recipes.MemberID](nearcache.Config[User]{Prefix: "user:", Load: rows.load})
		tagged := must(nearcache.NewTagged(client, members, func(id recipes.MemberID) []string { return tenantTags(UserID(id)) }))
		d := recipes.Directory[User]{Tenants: must(nearcache.New(client, tenants)), Members: tagged}
		rename := func(name, tag, want string) {
			t.Helper()
			rows.set(User{Name: name}, nil)
			check(tagged.InvalidateTag(ctx, tag))
			if got := must(d.User(ctx, 42)).Name; got != want {
				t.Errorf("after InvalidateTag of %s, the name is %q, want %q", tag, got, want)
			}
		}
		owner.set("acme", nil)
		rename("Ada", "tenant:acme", "Ada")
		rename("Grace", "tenant:other", "Ada")
		rename("Grace", "tenant:acme", "Grace")
		owner.wantCalls(t, 1)

		owner.set("other", nil)
		for _, tenant := range []string{"acme", "other"} {
			check(d.Members.Delete(ctx, recipes.MemberID{Tenant: tenant, Number: 42}))
		}
		check(d.Tenants.Delete(ctx, 42))
		must(d.User(ctx, 42))
		rename("Edith", "tenant:acme", "Grace")
		rename("Edith", "tenant:other", "Edith")

		owner.set("", nearcache.ErrNotFound)
		if _, err := d.User(ctx, 43); !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("an unknown user has the error %v", err)
		}
	})
}

func TestTagsOfTypedKeys(t *testing.T) {
	client = newTestClient(t)
	users := must(nearcache.NewTagged(client, nearcache.ConfigOf[UserID, User]{Prefix: "user:", TTL: nearcache.DefaultTTL}, tenantTags))
	wanted := map[UserID]error{{"acme", 42}: nearcache.ErrNotFound, {"a:b", 42}: nearcache.ErrNotFound, {"a", 42}: nil}
	for id := range wanted {
		check(users.Set(ctx, id, User{Name: "Ada"}))
	}
	check(users.InvalidateTag(ctx, "tenant:acme"))
	check(users.InvalidateTag(ctx, "tenant:a:b"))
	for id, want := range wanted {
		if _, err := users.Get(ctx, id); !errors.Is(err, want) {
			t.Errorf("after InvalidateTag, the error of %v is %v, want %v", id, err, want)
		}
	}
}

func TestInvalidateAllWithoutTagsSurvivesAnOutage(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		redis, faults := nearcachetest.NewRedis(t), nearcachetest.NewFaults(t)
		options := nearcache.Options{Prefixes: []string{"user:"}}
		options.Redis.DialCtxFn = faults.Dial
		var rows source[string]
		config := nearcache.Config[string]{Name: "users", Prefix: "user:", Load: rows.load}
		noTags := func(string) []string { return nil }
		first, second := redis.NewClient(t, options), redis.NewClient(t, options)
		writer, reader := must(nearcache.NewTagged(first, config, noTags)), must(nearcache.NewTagged(second, config, noTags))
		must(reader.Get(ctx, "42"))

		faults.RefuseConnections()
		faults.Cut(nearcachetest.Links | nearcachetest.Data)
		rows.set("new", nil)
		if err := writer.InvalidateAll(ctx); !errors.Is(err, nearcache.ErrPending) {
			t.Errorf("InvalidateAll returned %v, want ErrPending", err)
		}
		faults.AcceptConnections()
		check(first.WaitPending(ctx))
		testutil.Eventually(t, "the reader has reconnected", func() bool { return second.Health().Ready })
		if got := must(reader.Get(ctx, "42", nearcache.Fresh())); got != "new" {
			t.Errorf("after the outage, the other node reads %q", got)
		}
	})
}

// The page's cache must work beside whatever the reader has pasted into the guide's config.
func TestTenantsLoadByTypedKeys(t *testing.T) {
	configure(t, slices.Collect(maps.Keys(settings))...)
	client = newTestClient(t)
	name := "Ada"
	users := must(newTenantUsers(func(_ context.Context, id UserID) (User, error) {
		if id != (UserID{"acme", 42}) {
			return User{}, sql.ErrNoRows
		}
		return User{Name: name}, nil
	}))
	must(users.Get(ctx, UserID{"acme", 42}))
	name = "Grace"
	check(users.InvalidateTag(ctx, "tenant:acme"))
	if user := must(users.Get(ctx, UserID{"acme", 42})); user.Name != name {
		t.Errorf("after InvalidateTag, the name is %q", user.Name)
	}
	if _, err := users.Get(ctx, UserID{"other", 42}); !errors.Is(err, nearcache.ErrNotFound) {
		t.Errorf("another tenant gets the error %v", err)
	}
}

// docs/postgres.md says so for the rows that a cascade deletes.
func TestRedisKeyOfATagInvalidatesItsItems(t *testing.T) {
	client = newTestClient(t)
	var pages source[[]Order]
	orders = must(newOrders(pages.load))
	pages.set([]Order{{"1"}}, nil)
	must(orders.Get(ctx, "7:1"))
	pages.set(nil, nil)
	check(client.Invalidate(ctx, "user:7", "orders:tag:customer:7"))
	if page := must(orders.Get(ctx, "7:1")); len(page) != 0 {
		t.Errorf("the page still has %v", page)
	}
}
