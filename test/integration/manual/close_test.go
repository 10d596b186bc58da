package manual_test

import (
	"regexp"
	"strings"
	"testing"
)

// Close waits for Redis until its context ends, and readers copy these blocks.
func TestEachCloseHasADeadline(t *testing.T) {
	t.Parallel()
	closes := regexp.MustCompile(`\.Close\((ctx|context\.)`)
	for _, page := range files(t, ".md") {
		for _, block := range matches("(?s)```go\n(.*?)```", read(t, page)) {
			if closes.MatchString(block) && !strings.Contains(block, "context.WithTimeout") {
				t.Errorf("%s calls Close without a deadline:\n%s", page, block)
			}
		}
	}
}
