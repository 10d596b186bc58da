package harness

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

// AskHandler sends a GET request with a query to a handler.
func AskHandler(t *testing.T, handler http.Handler, query string) *httptest.ResponseRecorder {
	t.Helper()
	recorder := httptest.NewRecorder()
	handler.ServeHTTP(recorder, httptest.NewRequestWithContext(Bounded(t), http.MethodGet, "/?"+query, nil))
	return recorder
}
