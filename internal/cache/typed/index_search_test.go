package typed

import (
	"context"
	"testing"
)

// Row 1 has changed its code from "aB3" to "Ab3", and row 2 has taken "aB3". The read's own Find knows that, but the
// read may still get the old hint. With Find's spelling, row 1 would confirm that hint.
func TestOwnSpellingConfirmsOnlyTheItemThatFindNamed(t *testing.T) {
	find := func(context.Context, string) (string, string, error) { return "2", "aB3", nil }
	s := (&index{IndexConfig: IndexConfig{Find: find}}).newSearch("aB3")
	if _, err := s.Load(t.Context(), s.digests[0]); err != nil {
		t.Fatal(err)
	}
	for key, want := range map[string]string{"1": "", "2": "aB3"} {
		if l := s.leadOf(s.digests[0], hint{Key: key}); l.ownSpelling != want {
			t.Errorf("the lead to row %s has the spelling %q, want %q", key, l.ownSpelling, want)
		}
	}
}
