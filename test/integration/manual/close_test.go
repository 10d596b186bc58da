package manual_test

import (
	"regexp"
	"strings"
	"testing"
)

var (
	closeWithContext = regexp.MustCompile(`\.Close\((ctx|context\.)`)
	deferredClose    = regexp.MustCompile(`defer [\w.]+\.Close\(ctx\)`)
)

// lacksDeadline reports whether a block calls Close without a deadline of its own. A directly deferred Close gets a
// context from before the function's work, which may have ended by then.
func lacksDeadline(block string) bool {
	return deferredClose.MatchString(block) ||
		closeWithContext.MatchString(block) && !strings.Contains(block, "context.WithTimeout")
}

// Close waits for Redis until its context ends, and readers copy these blocks.
func TestEachCloseHasADeadline(t *testing.T) {
	t.Parallel()
	for _, page := range files(t, ".md") {
		for _, block := range matches("(?s)```go\n(.*?)```", read(t, page)) {
			if lacksDeadline(block) {
				t.Errorf("%s calls Close without its own deadline:\n%s", page, block)
			}
		}
	}
}

func TestLacksDeadline(t *testing.T) {
	t.Parallel()
	const timeout = "ctx, cancel := context.WithTimeout(context.Background(), time.Minute)\n"
	for block, want := range map[string]bool{
		timeout + "err = client.Close(ctx)": false,
		timeout + "defer client.Close(ctx)": true,
		"err = client.Close(ctx)":           true,
		"defer rows.Close()":                false,
	} {
		if got := lacksDeadline(block); got != want {
			t.Errorf("got %t, want %t for\n%s", got, want, block)
		}
	}
}
