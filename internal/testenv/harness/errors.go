package harness

import (
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// Check ends the test if err is not nil.
var Check = testutil.Check

// Mentions fails the test unless the text of an error has each of the words.
func Mentions(t testing.TB, err error, words ...string) {
	t.Helper()
	if err == nil {
		t.Fatalf("no error; want one that says %q", words)
	}
	for _, word := range words {
		if !strings.Contains(err.Error(), word) {
			t.Errorf("the error does not say %q: %v", word, err)
		}
	}
}
