// TestGuide runs these tests of calls.md, reads.md and the probes of operations.md. To see the figures:
//
//	go test -tags full -v -run TestGuide ./test/integration/manual
package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

const token = "a token"

// useLogins sets the pages' variables to a node, and returns its cache.
func useLogins(node *nearcache.Client) *nearcache.Cache[Login] {
	client = node
	logins = must(newLogins())
	return logins
}

func loginOptions(bound time.Duration) nearcache.Options {
	return nearcache.Options{Prefixes: []string{"login:"}, MaxStaleness: bound}
}

func TestLifeOfALogin(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		redis := harness.StartMemory(t)
		options := harness.OptionsFor(redis)
		options.Prefixes = []string{"login:"}
		useLogins(harness.Open(t, options))
		wantFullTTL := func(call string) {
			if ttl := harness.Remaining(t, redis, "login:"+loginKey(token)); ttl < 24*time.Hour-time.Second {
				t.Errorf("after %s, the login lasts for %v", call, ttl)
			}
			time.Sleep(2 * time.Second)
		}
		check(logIn(ctx, token, "Ada"))
		wantFullTTL("Set")
		check(renew(ctx, token))
		wantFullTTL("Touch")
		check(setTheme(ctx, token, "dark"))
		wantFullTTL("Update")
		harness.Want(t, logins, loginKey(token), Login{User: "Ada", Theme: "dark"})

		check(logOut(ctx, token))
		themeErr, renewErr := setTheme(ctx, token, "light"), renew(ctx, token)
		_, getErr := logins.Get(ctx, loginKey(token))
		for call, err := range map[string]error{"Update": themeErr, "Touch": renewErr, "Get": getErr} {
			if !errors.Is(err, nearcache.ErrNotFound) {
				t.Errorf("%s of an ended login returns %v, want ErrNotFound", call, err)
			}
		}
	})
}

// The reader's tracking connection is dead, which is the longest that an invalidation can take. Its last heartbeat
// precedes the write by any part of the bound.
func TestNoNodeAcceptsARevokedLogin(t *testing.T) {
	ownBound := []nearcache.ReadOption{nearcache.MaxStaleness(maxStaleness)}
	for name, test := range map[string]struct {
		end      func(context.Context, string) error
		bound    time.Duration
		read     []nearcache.ReadOption
		accepted bool
	}{
		"with the client's bound":   {end: revoke, bound: maxStaleness},
		"with the read's bound":     {end: revoke, read: ownBound},
		"control without the wait":  {end: logOut, bound: maxStaleness, accepted: true},
		"control with a long bound": {end: revoke, accepted: true},
	} {
		for pause := time.Duration(0); pause < maxStaleness; pause += 5 * time.Millisecond {
			virtualtime.Test(t, func(t *testing.T) {
				redis, faults := nearcachetest.NewRedis(t), nearcachetest.NewFaults(t)
				readerOptions := loginOptions(test.bound)
				readerOptions.Redis.DialCtxFn = faults.Dial
				reader := useLogins(redis.NewClient(t, readerOptions))
				useLogins(redis.NewClient(t, loginOptions(test.bound)))
				check(logIn(ctx, token, "Ada"))
				harness.Warm(t, reader, loginKey(token), Login{User: "Ada"})
				time.Sleep(pause)

				faults.Stall(nearcachetest.Links, nearcachetest.ToClient)
				check(test.end(ctx, token))
				_, err := reader.Get(ctx, loginKey(token), test.read...)
				if accepted := !errors.Is(err, nearcache.ErrNotFound); accepted != test.accepted {
					t.Errorf("%s, after %v: the read returns %v, want accepted = %t", name, pause, err, test.accepted)
				}
			})
		}
	}
}

func TestRevokeFailsUntilRedisHasTheDeletion(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		redis, faults := nearcachetest.NewRedis(t), nearcachetest.NewFaults(t)
		reader := useLogins(redis.NewClient(t, loginOptions(maxStaleness)))
		writerOptions := loginOptions(maxStaleness)
		writerOptions.Redis.DialCtxFn = faults.Dial
		useLogins(redis.NewClient(t, writerOptions))
		check(logIn(ctx, token, "Ada"))

		faults.Stall(nearcachetest.Data, nearcachetest.ToServer)
		cancelled, cancel := context.WithCancel(ctx)
		cancel()
		for _, request := range []context.Context{cancelled, ctx} {
			if err := revoke(request, token); !errors.Is(err, nearcache.ErrPending) {
				t.Errorf("with a context whose error is %v, got %v, want ErrPending", request.Err(), err)
			}
		}
		time.Sleep(2 * maxStaleness)
		harness.Want(t, reader, loginKey(token), Login{User: "Ada"}) // so a wait would have proved nothing

		faults.Heal()
		harness.Eventually(t, "a retry succeeds", func() bool { return revoke(ctx, token) == nil })
		if _, err := reader.Get(ctx, loginKey(token)); !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("after the retry, the read returns %v, want ErrNotFound", err)
		}
	})
}

// measureLogins runs the workload of reads.md, and returns the columns of its table.
func measureLogins(t *testing.T, bound time.Duration, read ...nearcache.ReadOption) (figures [2]float64) {
	const nodes, tokens, readsPerSecond, readsPerWrite, seconds = 3, 100, 300, 100, 20
	redis := harness.StartMemory(t)
	redis.SetLatency(time.Millisecond / 2)
	var commands, waits atomic.Int64
	redis.Observe(func([]string) { commands.Add(1) })
	options := harness.OptionsFor(redis)
	options.Prefixes, options.MaxStaleness = []string{"login:"}, bound
	var caches [nodes]*nearcache.Cache[Login]
	for i := range caches {
		caches[i] = useLogins(harness.Open(t, options))
	}
	for i := range tokens {
		check(logIn(ctx, strconv.Itoa(i), "Ada"))
		for _, cache := range caches {
			harness.Warm(t, cache, loginKey(strconv.Itoa(i)), Login{User: "Ada"})
		}
	}

	commands.Store(0)
	random := rand.New(rand.NewPCG(1, 1))
	var calls sync.WaitGroup
	for i := range readsPerSecond * seconds {
		token := strconv.Itoa(random.IntN(tokens))
		calls.Go(func() {
			began := time.Now()
			must(caches[i%nodes].Get(ctx, loginKey(token), read...))
			if time.Since(began) > 0 {
				waits.Add(1)
			}
		})
		if i%readsPerWrite == 0 {
			calls.Go(func() { check(logIn(ctx, token, "Grace")) })
		}
		time.Sleep(time.Second / readsPerSecond)
	}
	calls.Wait()
	return [2]float64{100 * float64(waits.Load()) / (readsPerSecond * seconds), float64(commands.Load()) / seconds}
}

// Goroutines that wake at the same instant run in any order, so a figure may be off by 5 %, and by its rounding.
func TestCostOfVisibleWrites(t *testing.T) {
	page := string(must(os.ReadFile("reads.md")))
	for label, way := range map[string]struct {
		bound time.Duration
		read  []nearcache.ReadOption
	}{
		"the default bound of 1 s":         {},
		"`Options.MaxStaleness` of 100 ms": {bound: maxStaleness},
		"the read option, with 100 ms":     {read: []nearcache.ReadOption{nearcache.MaxStaleness(maxStaleness)}},
		"`Fresh`, and no wait":             {read: []nearcache.ReadOption{nearcache.Fresh()}},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			got := measureLogins(t, way.bound, way.read...)
			fmt.Printf("| %s | %.1f %% | %.1f |\n", label, got[0], got[1])
			_, cells, _ := strings.Cut(page, "| "+label+" |")
			var want [2]float64
			if _, err := fmt.Sscanf(cells, " %f %% | %f |", &want[0], &want[1]); err != nil {
				t.Fatalf("the page has no figures for %s: %v", label, err)
			}
			for i := range want {
				if math.Abs(got[i]-want[i]) > 0.05*want[i]+0.5 {
					t.Errorf("%s: the figures are %.1f, and the page says %.0f", label, got, want)
				}
			}
		})
	}
}

func TestProbes(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		faults, options := nearcachetest.NewFaults(t), loginOptions(0)
		options.Redis.DialCtxFn = faults.Dial
		useLogins(nearcachetest.NewRedis(t).NewClient(t, options))
		running, terminate := context.WithCancel(ctx)
		defer terminate()
		routes := adminRoutes()
		addProbes(running, routes)
		status := func(path string) int {
			response := httptest.NewRecorder()
			routes.ServeHTTP(response, httptest.NewRequest(http.MethodGet, path, nil))
			return response.Code
		}
		awaitReadiness := func(when string, want int) {
			harness.Eventually(t, fmt.Sprint("readiness is ", want, " ", when), func() bool { return status("/readyz") == want })
			if got := status("/livez"); got != http.StatusOK {
				t.Errorf("liveness is %d %s", got, when)
			}
		}
		awaitReadiness("at the start", http.StatusOK)

		faults.RefuseConnections()
		faults.Cut(nearcachetest.Links | nearcachetest.Data)
		if _, err := logins.Get(ctx, loginKey(token)); !errors.Is(err, nearcache.ErrUnavailable) {
			t.Errorf("without Redis, the read returns %v, want ErrUnavailable", err)
		}
		awaitReadiness("without Redis", http.StatusServiceUnavailable)
		faults.Heal()
		awaitReadiness("after the outage", http.StatusOK)
		terminate()
		awaitReadiness("after SIGTERM", http.StatusServiceUnavailable)
	})
}
