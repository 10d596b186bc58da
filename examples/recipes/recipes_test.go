package recipes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/examples/internal/demoserver"
	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

func TestMain(m *testing.M) { leakcheck.Main(m) }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

type database struct {
	mu      sync.Mutex
	keys    map[string]Key
	users   map[string]User
	queries int
}

func row[V any](db *database, table map[string]V, id string) (V, error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.queries++
	value, ok := table[id]
	if !ok {
		return value, nearcache.ErrNotFound
	}
	return value, nil
}

func (db *database) commit(change func()) error {
	db.mu.Lock()
	defer db.mu.Unlock()
	change()
	return nil
}

func (db *database) Key(_ context.Context, hash string) (Key, error) { return row(db, db.keys, hash) }
func (db *database) User(_ context.Context, id string) (User, error) { return row(db, db.users, id) }

func (db *database) DeleteKey(_ context.Context, hash string) error {
	return db.commit(func() { delete(db.keys, hash) })
}

func (db *database) IncrementGeneration(_ context.Context, id string) error {
	return db.commit(func() { db.users[id] = User{db.users[id].Permissions, db.users[id].Generation + 1} })
}

func TestRevocationsReachAnotherNodeWithinTheBound(t *testing.T) {
	for name, fault := range map[string]func(*nearcachetest.Faults){
		"connected":      func(*nearcachetest.Faults) {},
		"without pushes": func(f *nearcachetest.Faults) { f.Stall(nearcachetest.Links, nearcachetest.ToClient) },
		"without Redis": func(f *nearcachetest.Faults) {
			f.RefuseConnections()
			f.Cut(nearcachetest.Links | nearcachetest.Data)
		},
	} {
		t.Run(name, func(t *testing.T) { virtualtime.Test(t, func(t *testing.T) { testRevocations(t, fault) }) })
	}
}

func testRevocations(t *testing.T, fault func(*nearcachetest.Faults)) {
	db := &database{
		keys:  map[string]Key{Hash("a1"): {User: "ada"}, Hash("a2"): {User: "ada"}, Hash("a3"): {User: "ada"}, Hash("g1"): {User: "grace"}},
		users: map[string]User{"ada": {Permissions: []string{"read"}}, "grace": {Permissions: []string{"read"}}},
	}
	db.keys[Hash("d1")] = Key{User: "deleted"}
	redis, faults := nearcachetest.NewRedis(t), nearcachetest.NewFaults(t)
	options := nearcache.Options{MaxStaleness: time.Second}
	admin, err := NewAuth(redis.NewClient(t, options), db)
	check(t, err)
	options.Redis.DialCtxFn = faults.Dial
	node, err := NewAuth(redis.NewClient(t, options), db)
	check(t, err)
	valid := func(want string) {
		t.Helper()
		var got []string
		for _, token := range []string{"a1", "a2", "a3", "a4", "d1", "g1"} {
			if _, err := node.Check(t.Context(), token, "read"); err == nil {
				got = append(got, token)
			} else if !errors.Is(err, ErrDenied) {
				t.Fatal(err)
			}
		}
		if strings.Join(got, " ") != want {
			t.Fatalf("the valid tokens are %q, want %q", got, want)
		}
	}
	valid("a1 a2 a3 g1")
	before := db.queries
	valid("a1 a2 a3 g1")
	if db.queries != before {
		t.Errorf("repeated checks made %d queries", db.queries-before)
	}
	if _, err := node.Check(t.Context(), "a1", "write"); !errors.Is(err, ErrDenied) {
		t.Errorf("a missing permission gives %v", err)
	}

	fault(faults)
	then := func(err error, want string) {
		t.Helper()
		check(t, err)
		time.Sleep(options.MaxStaleness + time.Millisecond)
		valid(want)
	}
	then(admin.Revoke(t.Context(), Hash("a1")), "a2 a3 g1")
	then(admin.RevokeAll(t.Context(), "ada"), "g1")
	check(t, db.commit(func() { db.users["grace"], db.keys[Hash("new")] = User{}, Key{"ada", 1} }))
	then(admin.UserChanged(t.Context(), "grace"), "")
	if user, err := node.Check(t.Context(), "new", "read"); user != "ada" || err != nil {
		t.Errorf("a key that was issued after RevokeAll gives %q, %v", user, err)
	}
}

// A lostReply commits each write, and then reports a failure.
type lostReply struct{ *database }

func (db lostReply) DeleteKey(ctx context.Context, hash string) error {
	return errors.Join(db.database.DeleteKey(ctx, hash), io.ErrUnexpectedEOF)
}

func (db lostReply) IncrementGeneration(ctx context.Context, id string) error {
	return errors.Join(db.database.IncrementGeneration(ctx, id), io.ErrUnexpectedEOF)
}

func TestFailedRevocationInvalidates(t *testing.T) {
	auth, err := NewAuth(nearcachetest.NewRedis(t).NewClient(t, nearcache.Options{}), lostReply{&database{
		keys:  map[string]Key{Hash("a1"): {User: "ada"}, Hash("g1"): {User: "grace"}},
		users: map[string]User{"ada": {Permissions: []string{"read"}}, "grace": {Permissions: []string{"read"}}},
	}})
	check(t, err)
	for token, revoke := range map[string]func() error{
		"a1": func() error { return auth.Revoke(t.Context(), Hash("a1")) },
		"g1": func() error { return auth.RevokeAll(t.Context(), "grace") },
	} {
		_, err := auth.Check(t.Context(), token, "read")
		check(t, err)
		if err := revoke(); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("revoking %s returned %v", token, err)
		}
		if _, err := auth.Check(t.Context(), token, "read"); !errors.Is(err, ErrDenied) {
			t.Errorf("after its revocation, %s gives %v", token, err)
		}
	}
}

func newStrings(t *testing.T, client *nearcache.Client, name string) *nearcache.Cache[string] {
	t.Helper()
	cache, err := nearcache.New(client, nearcache.Config[string]{Name: name, Prefix: "shop:" + name + ":", TTL: nearcache.DefaultTTL})
	check(t, err)
	return cache
}

func TestETagFollowsTheInputs(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		redis := nearcachetest.NewRedis(t)
		var names, prices *nearcache.Cache[string] // of the last node
		newNode := func() http.Handler {
			client := redis.NewClient(t, nearcache.Options{})
			names, prices = newStrings(t, client, "name"), newStrings(t, client, "price")
			handler, err := NewProductHandler(client, names, prices)
			check(t, err)
			return handler
		}
		a, b := newNode(), newNode()
		get := func(node http.Handler, id, etag string, status int, body string) string {
			t.Helper()
			request, answer := httptest.NewRequest(http.MethodGet, "/products/"+id, nil), httptest.NewRecorder()
			request.Header.Set("If-None-Match", etag)
			node.ServeHTTP(answer, request)
			if answer.Code != status || answer.Body.String() != body {
				t.Fatalf("got %d %q, want %d %q", answer.Code, answer.Body, status, body)
			}
			return answer.Header().Get("ETag")
		}
		check(t, errors.Join(names.Set(t.Context(), "1", "tea"), prices.Set(t.Context(), "1", "4")))
		etag := get(a, "1", "", http.StatusOK, `{"name":"tea","price":"4"}`)
		get(a, "1", etag, http.StatusNotModified, "")
		get(b, "1", etag, http.StatusNotModified, "")

		check(t, prices.Set(t.Context(), "1", "3"))
		time.Sleep(time.Second)
		get(a, "1", etag, http.StatusOK, `{"name":"tea","price":"3"}`)
		get(a, "2", "", http.StatusNotFound, "404 page not found\n")
		get(a, "%00nearcache%00", "", http.StatusNotFound, "404 page not found\n")
	})
}

func TestTokensAreRenewed(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	server, err := demoserver.Open(ctx, "")
	check(t, err)
	defer func() { check(t, server.Close()) }()
	admin, err := rueidis.NewClient(server.Option)
	check(t, err)
	defer admin.Close()
	do := func(command string) error {
		return admin.Do(ctx, admin.B().Arbitrary(strings.Fields(command)...).Build()).Error()
	}

	// The mock issues a token, fails once, and then issues a long-lived token that replaces the first.
	var requests int
	var mu sync.Mutex
	renewed := make(chan struct{})
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		token, seconds := "second", 3600.0
		switch requests++; requests {
		case 1:
			token, seconds = "first", 0.2
		case 2:
			http.Error(w, "busy", http.StatusServiceUnavailable)
			return
		case 3:
			defer close(renewed)
		}
		if err := do("ACL SETUSER node on ~shop:* +@all >" + token); err != nil {
			t.Error(err)
		}
		_, _ = fmt.Fprintf(w, `{"access_token": %q, "expires_in": %g}`, token, seconds)
	}))
	defer service.Close()

	options := nearcache.Options{Redis: server.Option, RemoteTimeout: 30 * time.Second, MaxStaleness: time.Minute}
	options.Prefixes = []string{"shop:"} // the ACL has a key pattern
	options.Redis.AuthCredentialsFn = TokenCredentials(service.Client(), service.URL, "node")
	client, err := nearcache.Open(ctx, options)
	check(t, err)
	defer func() { check(t, client.Close(ctx)) }()
	names := newStrings(t, client, "name")
	check(t, names.Set(ctx, "1", "tea"))
	select {
	case <-renewed:
	case <-ctx.Done():
		t.Fatal("the token was not renewed")
	}
	check(t, client.Fence(ctx))
	if link := client.Stats().Link; link.Reconnects != 0 {
		t.Errorf("the renewal cost a reconnect: %+v", link)
	}

	check(t, do("ACL SETUSER node <first"))
	check(t, do("CLIENT KILL USER node"))
	nearcachetest.EventuallyCoherent(t, time.Minute, "1", "tea", nearcachetest.ReaderFunc[string](func(ctx context.Context, key string) (string, error) {
		return names.Get(ctx, key, nearcache.Fresh())
	}))
}
