package observe_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A closed client ends the look.
func TestNobodyLooksAtAClosedClient(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		client := Open(t, OptionsFor(server))
		CloseNode(t, client)
		began := time.Now()
		if recorder := AskHandler(t, nearcache.InspectHandler(client), "top=1&for=30s"); recorder.Code != http.StatusOK || time.Since(began) > 0 {
			t.Errorf("%d after %v", recorder.Code, time.Since(began))
		}
	})
}

// Without the name of a cache, a key is one of Redis.
func TestInspectHandlerFindsTheCache(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	NewCache(t, client, nearcache.Config[string]{Name: "outer", Prefix: Prefix, Codec: nearcache.String()})
	NewCache(t, client, nearcache.Config[int]{Name: "inner", Prefix: Prefix + "n:"})
	server.Do(t, "SET", Prefix+"n:1", "7")
	handler := nearcache.InspectHandler(client)
	for _, key := range []string{Prefix + "n:1", Prefix + "1"} {
		if recorder := AskHandler(t, handler, url.Values{"key": {key}}.Encode()); recorder.Code != http.StatusOK || !strings.Contains(recorder.Body.String(), `"key":"`+key+`"`) {
			t.Errorf("%s: %d %s", key, recorder.Code, recorder.Body)
		}
	}
	if recorder := AskHandler(t, handler, "key=elsewhere:1"); recorder.Code != http.StatusNotFound || !strings.Contains(recorder.Body.String(), "elsewhere:1") {
		t.Errorf("a key of no cache: %d %s", recorder.Code, recorder.Body)
	}
}

// The key of a tagged item may begin with a word that the cache uses for its own Redis keys.
func TestInspectHandlerFindsTaggedItems(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := Open(t, OptionsFor(StartRedis(t)))
		config := nearcache.Config[string]{Name: "pages", Prefix: Prefix, TTL: nearcache.DefaultTTL, Codec: nearcache.String()}
		pages, err := nearcache.NewTagged(client, config, func(string) []string { return []string{"shop"} })
		Check(t, err)
		wantKey := func(asked, want string) {
			t.Helper()
			body := AskHandler(t, nearcache.InspectHandler(client), url.Values{"key": {asked}}.Encode()).Body.String()
			if !strings.Contains(body, `"key":"`+want+`"`) {
				t.Errorf("%s is not explained as %s: %.150s", asked, want, body)
			}
		}
		for _, key := range []string{"42", "item:42", "item:" + strings.Repeat("Q", 30), "tag:go"} {
			Check(t, pages.Set(t.Context(), key, "page"))
			stored := pages.Explain(t.Context(), key).Key
			wantKey(Prefix+key, stored)
			wantKey(stored, stored)
			Check(t, pages.Delete(t.Context(), key))
			wantKey(stored, stored)
		}
		wantKey(Prefix+"item:absent", pages.Explain(t.Context(), "item:absent").Key)
		wantKey(Prefix+"tag:shop", Prefix+"tag:shop")
		wantKey(Prefix+"tag:unused", Prefix+"tag:unused")
	})
}

// A timedResponse has a write deadline, as the responses of an http.Server with a WriteTimeout have. A deadline that
// has passed cannot be extended.
type timedResponse struct {
	*httptest.ResponseRecorder
	deadline time.Time
}

func (r *timedResponse) SetWriteDeadline(deadline time.Time) error {
	if r.deadline.IsZero() || time.Now().Before(r.deadline) {
		r.deadline = deadline
	}
	return nil
}

func TestSamplingOutlastsTheWriteTimeout(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		handler := nearcache.InspectHandler(Open(t, OptionsFor(StartRedis(t))))
		service := &http.Server{WriteTimeout: 100 * time.Millisecond}
		ctx := context.WithValue(t.Context(), http.ServerContextKey, service)
		response := &timedResponse{httptest.NewRecorder(), time.Now().Add(service.WriteTimeout)}
		handler.ServeHTTP(response, httptest.NewRequestWithContext(ctx, http.MethodGet, "/?top=1&for=200ms", nil))
		if left := time.Until(response.deadline); response.Code != http.StatusOK || left <= 0 {
			t.Errorf("the status is %d, and the write deadline is %v away", response.Code, left)
		}
	})
}

func TestSamplingCountsTheEvictionsOfADropInClient(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		client, dropIn := Wrapped(t, OptionsFor(server))
		server.Do(t, "SET", Prefix+"held", "old")
		Eventually(t, "a hit", func() bool {
			return dropIn.DoCache(t.Context(), dropIn.B().Get().Key(Prefix+"held").Cache(), time.Hour).IsCacheHit()
		})
		report := make(chan string, 1)
		go func() { report <- AskHandler(t, nearcache.InspectHandler(client), "top=1").Body.String() }()
		synctest.Wait()
		server.Do(t, "SET", Prefix+"held", "new")
		server.Do(t, "SET", Prefix+"other", "new")
		if got := Receive(t, "the report", report); !strings.Contains(got, `"announced":2,"evicted":1`) {
			t.Error(got)
		}
	})
}
