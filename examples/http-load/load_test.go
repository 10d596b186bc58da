package main

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/ports"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// scripts/examples runs the program against the real service.
func TestLoad(t *testing.T) {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "{}")
	}))
	defer service.Close()
	urls := []string{service.URL}
	quick := load{targets: urls, admins: urls, duration: 100 * time.Millisecond, workers: 4, writes: 0.05}

	var output strings.Builder
	var err error
	testutil.Eventually(t, "a request is answered within the duration", func() bool {
		output.Reset()
		err = quick.run(t.Context(), &output)
		return !errors.Is(err, errNoAnswer)
	})
	figures := regexp.MustCompile(`(?s)p99\.9.*GET +[1-9].*PUT .*hit ratio [0-9.]+ %`)
	if err != nil || !figures.MatchString(output.String()) {
		t.Errorf("run = %v:\n%s", err, &output)
	}

	noService, noWorkers := quick, quick
	noService.targets = []string{"http://" + ports.ForTest(t).Addr()}
	noWorkers.workers = 0
	for _, bad := range []load{noService, noWorkers} {
		if bad.run(t.Context(), io.Discard) == nil {
			t.Errorf("%+v: no error", bad)
		}
	}
}
