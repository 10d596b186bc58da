package tracking

import (
	"errors"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestProbeNamesTheMissingGrant(t *testing.T) {
	t.Parallel()
	option := redistest.Start(t, redistest.Config{Users: []string{"cautious on >secret +role"}}).ClientOption()
	option.Username, option.Password = "cautious", "secret"
	err := Probe(t.Context(), option, "user:")
	failure, ok := errors.AsType[*LinkError](err)
	if !ok || !errors.Is(err, ErrNoTracking) {
		t.Fatalf("Probe = %v", err)
	}
	if failure.Step != "CLIENT TRACKING" || !strings.Contains(failure.Advice, "+client|tracking") {
		t.Errorf("%s: %s", failure.Step, failure.Advice)
	}
}
