package oracle

import "testing"

func TestSource(t *testing.T) {
	var found []Rule
	s := NewSource(2, func(v Violation) { found = append(found, v.Rule) })
	expect := func(what string, got, want Rule) {
		t.Helper()
		if got != want {
			t.Errorf("%s: %v, not %v", what, got, want)
		}
	}
	s.Commit(1, 7)
	s.Commit(1, 5) // versions need not grow
	expect("an old value amid faults", s.Read(0, 1, "", 7, Now()), Kept)
	expect("the last commit", s.Compare(0, 1, "", 5), Kept)
	expect("an old one", s.Compare(1, 1, "", 7), SourceReached)
	s.Reached()
	expect("an old one that some node still has", s.Read(0, 1, "", 7, Now()), Kept)
	expect("the last commit at last", s.Compare(1, 1, "", 5), Kept)
	before := Now()
	s.Reached()
	s.Commit(1, 6)
	expect("the last one that all had", s.Read(0, 1, "", 5, Now()), Kept)
	expect("a later one", s.Read(0, 1, "", 6, Now()), Kept)
	expect("a read that began before", s.Read(0, 1, "", 7, before), Kept)
	expect("an older one", s.Read(0, 1, "", 7, Now()), NoOlderCommit)
	expect("nothing, once there was something", s.Read(0, 1, "", 0, Now()), NoOlderCommit)
	if got, want := s.Counts(), (SourceCounts{Commits: 3, Compared: 3, Unreached: 1, Older: 2}); got != want || len(found) != 3 {
		t.Errorf("%+v, not %+v; reported %v", got, want, found)
	}
}
