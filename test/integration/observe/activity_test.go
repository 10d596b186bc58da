package observe_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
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
