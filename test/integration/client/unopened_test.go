package client_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A program's test may build all routes without opening a client.
func TestHandlersCanBeMadeWithoutAnOpenClient(t *testing.T) {
	t.Parallel()
	for _, client := range []*nearcache.Client{nil, {}} {
		for _, handler := range []http.Handler{client.HealthHandler(), nearcache.InspectHandler(client)} {
			answer := httptest.NewRecorder()
			handler.ServeHTTP(answer, httptest.NewRequest(http.MethodPost, "/", nil))
			if answer.Code != http.StatusMethodNotAllowed {
				t.Errorf("POST got the status %d", answer.Code)
			}
		}
	}
}

func TestCallsThatNeedNoOpenClient(t *testing.T) {
	t.Parallel()
	for _, client := range []*nearcache.Client{nil, {}} {
		if err := client.InvalidatePrefix(t.Context(), ""); !errors.Is(err, nearcache.ErrInvalidKey) {
			t.Errorf("InvalidatePrefix: %v", err)
		}
		Mentions(t, errorOf(nearcache.New(client, nearcache.Config[string]{})), "nearcache.Open")
		Mentions(t, errorOf(nearcache.NewTagged(client, nearcache.Config[string]{}, Tenants)), "nearcache.Open")
	}
	Check(t, new(nearcache.Cache[string]).SetMany(t.Context(), nil))
	Check(t, new(nearcache.Tagged[string]).SetMany(t.Context(), nil))
	if name := new(derived.Cache[string, string]).Name(); name != "" {
		t.Errorf("the name is %q", name)
	}
}
