package differentialtest_test

import (
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/nearcachetest"
	"github.com/go-nearcache/nearcache/session"
)

// A user increments a counter on one node, and then on another node that has cached it and whose invalidation is late.
// Plain clients would count to 2.
func TestSequentialUpdates(t *testing.T) {
	for _, setup := range setups[1:] { // those that can be stalled
		t.Run(setup.name, func(t *testing.T) {
			t.Parallel()
			server := setup.startServer(t)
			first, second := setup.cached(t, server), setup.cached(t, server)
			for i, guarded := range []bool{false, true} { // the timer of the second run must not heal the first
				key, want := []string{"test:{t}a", "test:{t}b"}[i], strconv.Itoa(1+i)
				server.Do(t, "SET", key, "0")
				second.fence(t)
				testutil.Eventually(t, "a hit", func() bool {
					before := second.hits()
					second.send(t.Context(), t, single, []command{{"GET", key}})
					return second.hits() > before
				})
				second.faults.Stall(nearcachetest.Links, nearcachetest.ToClient)
				token := increment(t, first, key, guarded, "")
				if guarded { // the fence waits for the invalidation, however late that is
					time.AfterFunc(100*time.Millisecond, second.faults.Heal)
				}
				increment(t, second, key, guarded, token)
				second.faults.Heal()
				second.fence(t)
				if got, err := server.Command(t.Context(), "GET", key).ToString(); got != want {
					t.Errorf("with middleware %v, the counter is %q (%v), want %q", guarded, got, err, want)
				}
			}
		})
	}
}

// increment serves a GET request that reads, modifies and writes. It returns the token of the response.
func increment(t *testing.T, node cachedClient, key string, guarded bool, token string) string {
	var handler http.Handler = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		text, _ := strconv.Unquote(node.send(r.Context(), t, single, []command{{"GET", key}})[0])
		n, err := strconv.Atoi(text)
		testutil.Check(t, err)
		node.send(r.Context(), t, single, []command{{"SET", key, strconv.Itoa(n + 1)}})
	})
	if guarded {
		guard, err := session.New(session.Options{Clients: []*nearcache.Client{node.client}})
		testutil.Check(t, err)
		handler = guard.Middleware(handler)
	}
	request, response := httptest.NewRequest(http.MethodGet, "/", nil), httptest.NewRecorder()
	request.Header.Set(session.Header, token)
	handler.ServeHTTP(response, request)
	return response.Header().Get(session.Header)
}
