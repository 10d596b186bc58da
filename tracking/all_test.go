package tracking

import (
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestAll(t *testing.T) {
	s := redistest.Start(t, redistest.Config{})
	r := newRecorder(t)
	tracker, err := Open(t.Context(), Options{Redis: s.ClientOption(), All: true, Handler: r, Deadline: patience})
	check(t, err)
	defer func() { check(t, tracker.Close(t.Context())) }()
	for _, key := range []string{"user:1", "other", ""} {
		s.Do(t, "SET", key, "v")
		r.awaitKey(key, 0)
	}
	if _, err := Open(t.Context(), Options{Redis: s.ClientOption(), All: true, Prefixes: []string{"k:"}, Handler: r}); err == nil || !strings.Contains(err.Error(), "All") {
		t.Errorf("with prefixes as well: %v", err)
	}
}
