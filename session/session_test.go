package session_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/exampletest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/nearcachetest"
	"github.com/go-nearcache/nearcache/session"
)

func TestMain(m *testing.M) { Main(exampletest.With(m, exampletest.Redis)) }

// pushDelay is well within the default MaxStaleness, so a node without a fence serves the old value.
const pushDelay = 100 * time.Millisecond

// openNode opens a node whose invalidations arrive late.
func openNode(t *testing.T, server *Memory) (*nearcache.Client, *memory.Route) {
	route := server.Server.NewRoute()
	route.SetLatency(10 * time.Microsecond)
	options := OptionsFor(server)
	options.Redis = route.Option()
	client := Open(t, options)
	route.DelayLinks(pushDelay)
	return client, route
}

func newGuard(t *testing.T, options session.Options, clients ...*nearcache.Client) *session.Guard {
	t.Helper()
	options.Clients = clients
	guard, err := session.New(options)
	Check(t, err)
	return guard
}

// A store reads and writes counters through one node.
type store struct {
	get func(ctx context.Context, user string) (string, error)
	set func(ctx context.Context, user, value string) error
}

var stores = map[string]func(*testing.T, *nearcache.Client) store{
	"typed": func(t *testing.T, client *nearcache.Client) store {
		cache := StringCache(t, client, nil)
		return store{
			get: func(ctx context.Context, user string) (string, error) { return cache.Get(ctx, user) },
			set: func(ctx context.Context, user, value string) error { return cache.Set(ctx, user, value) },
		}
	},
	"rueidis": func(t *testing.T, client *nearcache.Client) store {
		redis, err := client.Rueidis()
		Check(t, err)
		return store{
			get: func(ctx context.Context, user string) (string, error) {
				return redis.DoCache(ctx, redis.B().Get().Key(Prefix+user).Cache(), time.Hour).ToString()
			},
			set: func(ctx context.Context, user, value string) error {
				return redis.Do(ctx, redis.B().Set().Key(Prefix+user).Value(value).Build()).Error()
			},
		}
	},
}

// A browser sends requests with a cookie jar.
type browser struct{ jar http.CookieJar }

func newBrowser() browser {
	jar, _ := cookiejar.New(nil) // it never fails
	return browser{jar}
}

func (b browser) get(handler http.Handler, path string) *http.Response {
	request := httptest.NewRequest(http.MethodGet, "http://shop.example"+path, nil)
	for _, cookie := range b.jar.Cookies(request.URL) {
		request.AddCookie(cookie)
	}
	response := serve(handler, request)
	b.jar.SetCookies(request.URL, response.Cookies())
	return response
}

func serve(handler http.Handler, request *http.Request) *http.Response {
	recorder := httptest.NewRecorder()
	handler.ServeHTTP(recorder, request)
	return recorder.Result()
}

// Each user is strictly sequential: a page on one node, an update on the other, and at once an update on the first.
// All requests use GET, so only the write itself can cause a token.
func TestSequentialUsersLoseNoUpdate(t *testing.T) {
	const users, rounds = 10, 50
	for name, open := range stores {
		for _, guarded := range []bool{false, true} {
			RunVirtual(t, name+"/guarded="+strconv.FormatBool(guarded), func(t *testing.T) {
				server := StartMemory(t)
				var nodes [2]http.Handler
				var last store
				var lastClient *nearcache.Client
				for i := range nodes {
					client, _ := openNode(t, server)
					s := open(t, client)
					nodes[i], last, lastClient = counterHandler(t, s), s, client
					if guarded {
						nodes[i] = newGuard(t, session.Options{}, client).Middleware(nodes[i])
					}
				}
				var running sync.WaitGroup
				for _, user := range Numbered("user", users) {
					Check(t, last.set(t.Context(), user, ""))
					running.Go(func() {
						b := newBrowser()
						for round := range rounds {
							time.Sleep(3 * time.Second) // the cookie expires
							here, there := nodes[round%2], nodes[1-round%2]
							b.get(here, "/show/"+user)
							b.get(there, "/add/"+user)
							b.get(here, "/add/"+user)
						}
					})
				}
				running.Wait()
				Fence(t, lastClient)
				lost := 2 * users * rounds
				for _, user := range Numbered("user", users) {
					value, err := last.get(t.Context(), user)
					Check(t, err)
					lost -= len(value)
				}
				t.Logf("%d of %d updates were lost", lost, 2*users*rounds)
				if (lost == 0) != guarded {
					t.Error("want lost updates without the middleware, and none with it")
				}
			})
		}
	}
}

// counterHandler reads a user's counter, and under /add/ writes it back with one more "+".
func counterHandler(t *testing.T, s store) http.Handler {
	return http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		action, user, _ := strings.Cut(r.URL.Path[1:], "/")
		value, err := s.get(r.Context(), user)
		if err == nil && action == "add" {
			err = s.set(r.Context(), user, value+"+")
		}
		if err != nil {
			t.Error(err)
		}
	})
}

// fenced reports whether a request waited for the delayed tracking connection.
func fenced(request func()) bool {
	began := time.Now()
	request()
	return time.Since(began) >= pushDelay
}

func TestOnlyTheWriterFencesUntilMaxStalenessHasPassed(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, _ := openNode(t, StartMemory(t))
		s := stores["typed"](t, client)
		Check(t, s.set(t.Context(), "ada", ""))
		handler := newGuard(t, session.Options{}, client).Middleware(counterHandler(t, s))
		writer, reader := newBrowser(), newBrowser()
		writer.get(handler, "/add/ada")
		written := time.Now()
		if fenced(func() { reader.get(handler, "/show/ada") }) {
			t.Error("another user fenced")
		}
		for time.Since(written) <= client.MaxStaleness() {
			if !fenced(func() { writer.get(handler, "/show/ada") }) {
				t.Fatalf("no fence %v after the write", time.Since(written))
			}
		}
		AwaitPast(written.Add(client.MaxStaleness() + time.Second))
		if fenced(func() { writer.get(handler, "/show/ada") }) {
			t.Error("reads renewed the token")
		}
	})
}

func TestAnyTokenCostsOneFence(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, _ := openNode(t, StartMemory(t))
		handler := newGuard(t, session.Options{}, client).Middleware(http.NotFoundHandler())
		for _, token := range []string{"1000", "-1", "99999999999999999999", "text", strings.Repeat("9", 1<<20)} {
			for _, header := range []http.Header{{session.Header: {token, token}}, {"Cookie": {"a=b; nearcache_wrote=" + token}}} {
				request := httptest.NewRequest(http.MethodGet, "/", nil)
				request.Header = header
				began := time.Now()
				response := serve(handler, request)
				if took := time.Since(began); took < pushDelay || took > 4*pushDelay { // two round trips, after a running heartbeat
					t.Errorf("%.20s: the request took %v", token, took)
				}
				if response.StatusCode != http.StatusNotFound || hasToken(response) {
					t.Errorf("%.20s: got %v with %v", token, response.Status, response.Header)
				}
			}
		}
	})
}

func TestEveryWriteGivesAToken(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, _ := openNode(t, StartMemory(t))
		guard := newGuard(t, session.Options{}, client)
		load := func(context.Context, string) (string, error) { return "loaded", nil }
		cache := StringCache(t, client, load)
		tagged, err := nearcache.NewTagged(client, nearcache.Config[string]{Name: "tagged", Prefix: "test:tagged:", Load: load}, func(string) []string { return []string{"tag"} })
		Check(t, err)
		tokenAfter := func(call func(ctx context.Context) error) string {
			outer, _ := guard.Begin(t.Context(), "")
			inner, _ := guard.Begin(outer, "") // as under two middlewares
			Check(t, call(inner))
			return guard.Token(outer)
		}
		if token := tokenAfter(func(ctx context.Context) error {
			_, err := cache.Get(ctx, "k")
			_, taggedErr := tagged.Get(ctx, "k")
			return errors.Join(err, taggedErr)
		}); token != "" {
			t.Errorf("loads gave the token %q", token)
		}
		for name, write := range map[string]func(ctx context.Context) error{
			"Set":     func(ctx context.Context) error { return cache.Set(ctx, "k", "v") },
			"SetMany": func(ctx context.Context) error { return cache.SetMany(ctx, map[string]string{"k": "v"}) },
			"Update": func(ctx context.Context) error {
				_, err := cache.Update(ctx, "k", func(string, bool) (string, error) { return "v", nil })
				return err
			},
			"Delete":            func(ctx context.Context) error { return cache.Delete(ctx, "k") },
			"Client.Invalidate": func(ctx context.Context) error { return client.Invalidate(ctx, Prefix+"k") },
			"InvalidatePrefix":  func(ctx context.Context) error { return client.InvalidatePrefix(ctx, Prefix+"k") },
			"Clear":             func(ctx context.Context) error { _, err := cache.Clear(ctx, nearcache.BulkOptions{}); return err },
			"Tagged.Set":        func(ctx context.Context) error { return tagged.Set(ctx, "k", "v") },
			"InvalidateAll":     tagged.InvalidateAll,
		} {
			Check(t, cache.Set(t.Context(), "k", "old"))
			if token := tokenAfter(write); token != "1000" {
				t.Errorf("%s gave the token %q", name, token)
			}
		}
	})
}

// The invalidation never arrives, and the fence gets no answer.
func TestTheBoundReplacesAFenceThatHangs(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		options := OptionsFor(server)
		options.MaxStaleness, options.RemoteTimeout = Bound, 5*time.Second
		client := Open(t, options)
		cache := StringCache(t, client, nil)
		Check(t, cache.Set(t.Context(), "k", "old"))
		Warm(t, cache, "k", "old")
		server.Freeze(memory.Links)
		defer server.Freeze(memory.None)
		server.Do(t, "SET", Prefix+"k", "new")
		began := time.Now()
		_, err := newGuard(t, session.Options{}, client).Begin(t.Context(), "300")
		if took := time.Since(began); err != nil || took > Bound+time.Millisecond {
			t.Errorf("Begin took %v: %v", took, err)
		}
		Want(t, cache, "k", "new")
	})
}

func TestAFailedFenceIsReportedAndServedByDefault(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, route := openNode(t, StartMemory(t))
		route.Refuse(memory.Links)
		route.Cut(memory.Links)
		AwaitDown(t, client)
		request := httptest.NewRequest(http.MethodGet, "/", nil)
		request.Header.Set(session.Header, "1000")
		refuse := func(w http.ResponseWriter, _ *http.Request, err error) bool {
			Mentions(t, err, "the connection is down")
			w.WriteHeader(http.StatusServiceUnavailable)
			return false
		}
		for want, options := range map[int]session.Options{http.StatusNotFound: {}, http.StatusServiceUnavailable: {OnFenceError: refuse}} {
			response := serve(newGuard(t, options, client).Middleware(http.NotFoundHandler()), request)
			if response.StatusCode != want || want != http.StatusNotFound && response.Header.Get("Content-Type") != "" {
				t.Errorf("got %s with %v, want %d", response.Status, response.Header, want)
			}
		}
	})
}

// The replica's connection stays live, and its watermark stays within the bound.
func TestAFailedFenceEndsReadsFromAReplica(t *testing.T) {
	t.Parallel()
	var primary *Proxy
	n := StartReplicated(t, 1, func(n *Replicated, o *nearcache.Options) {
		primary = StartProxy(t, n.Primary)
		o.MaxStaleness, o.Redis.InitAddress = Endless, []string{primary.Addr()}
	})
	n.Write(t, "k", "old")
	n.AwaitPosition(t)
	Warm(t, n.Cache, "k", "old")
	n.Stream.Hold(DataReplies)
	defer n.Stream.Release(DataReplies)
	primary.RefuseLinks(true)
	primary.Cut(IsLink)
	n.Write(t, "k", "new")
	if _, err := newGuard(t, session.Options{}, n.Client).Begin(t.Context(), "1"); !errors.Is(err, nearcache.ErrDisconnected) {
		t.Fatalf("Begin: %v", err)
	}
	Want(t, n.Cache, "k", "new")
}

func TestOptions(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		options := OptionsFor(server)
		options.MaxStaleness = 2500 * time.Millisecond
		clients := []*nearcache.Client{Open(t, OptionsFor(server)), Open(t, options)}
		for want, options := range map[string]session.Options{
			"nearcache_wrote=2500; Path=/; Max-Age=4; HttpOnly; SameSite=Lax": {},
			"w=2500; Path=/; Domain=shop.example; Max-Age=4; Secure":          {Cookie: http.Cookie{Name: "w", Domain: "shop.example", Secure: true, Expires: time.Now()}},
			"": {MayWrite: func(*http.Request) bool { return false }},
		} {
			response := serve(newGuard(t, options, clients...).Middleware(http.NotFoundHandler()), httptest.NewRequest(http.MethodPost, "/", nil))
			if got := response.Header.Get("Set-Cookie"); got != want {
				t.Errorf("got the cookie %q, want %q", got, want)
			}
		}
		for want, options := range map[string]session.Options{
			"is empty":       {},
			"nil element":    {Clients: []*nearcache.Client{nil}},
			"Options.Redis":  {Clients: []*nearcache.Client{nearcachetest.NewClient(t, nearcache.Options{})}},
			"Options.Cookie": {Clients: clients, Cookie: http.Cookie{Name: "a b"}},
		} {
			_, err := session.New(options)
			Mentions(t, err, want)
		}
	})
}
