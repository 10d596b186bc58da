package writeorder

import (
	"context"
	"strings"
	"testing"
)

// A story builds the history of one item, in the order of its calls.
type story struct {
	timeline
	order int
}

func (s *story) now() moment {
	s.order++
	return moment{order: s.order}
}

// begin starts a write, and returns the function that ends it.
func (s *story) begin(do action, value string) (end func(error)) {
	w := &write{do: do, value: value, began: s.now(), ended: never}
	s.writes = append(s.writes, w)
	return func(err error) { w.ended, w.err = s.now(), err }
}

// tell adds events: "Set=a" succeeds, "Set=a!" fails, "Set=a(" begins, and ")" or ")!" ends the write that has begun.
// "?a" is a look at the value a, "??a" a settled look, and a final "~" means the TTL of Touch.
func (s *story) tell(events string) {
	var end func(error)
	for event := range strings.FieldsSeq(events) {
		if value, isLook := strings.CutPrefix(event, "?"); isLook {
			value, settled := strings.CutPrefix(value, "?")
			value, touched := strings.CutSuffix(value, "~")
			s.looks = append(s.looks, look{s.now(), state{value, touched}, settled})
			continue
		}
		var err error
		event, fails := strings.CutSuffix(event, "!")
		if fails {
			err = context.DeadlineExceeded
		}
		event, staysOpen := strings.CutSuffix(event, "(")
		do, value, _ := strings.Cut(event, "=")
		switch {
		case event == ")":
			end(err)
		case staysOpen:
			end = s.begin(action(do), value)
		default:
			s.begin(action(do), value)(err)
		}
	}
}

func undone(loader Loader, events string) []string {
	var s story
	s.tell(events)
	h := History{loader: loader, items: map[string]*timeline{"item": &s.timeline}}
	return h.Undone()
}

// Each wrong history has a legal one that differs as little as possible.
func TestTheCheckRefusesOnlyOvertakenWrites(t *testing.T) {
	for name, test := range map[string]struct {
		loader       Loader
		wrong, legal string
	}{
		"a late value":                  {NoLoader, "SetMany=a! Set=b ?a", "SetMany=a! Set=b ?b"},
		"the later write has failed":    {NoLoader, "Set=a! Set=b ?a", "Set=a! Set=b! ?a"},
		"the failed write is the later": {NoLoader, "Set=a! Set=b ?a", "Set=b Set=a! ?a"},
		"the calls overlap":             {NoLoader, "Set=a( )! Clear ?a", "Set=a( Clear )! ?a"},
		"the later write still runs":    {NoLoader, "Set=a! Set=b( ) ?a", "Set=a! Set=b( ?a )"},
		"the value is written again":    {NoLoader, "Update=a! Set=b ?a", "Update=a! Set=b Set=a! ?a"},
		"a value before its write":      {NoLoader, "?a Set=a", "Set=a( ?a )"},
		"a fault that is hidden later":  {NoLoader, "Set=a! Set=b ?a Set=c ??c", "Set=a! ?a Set=b Set=c ??c"},
		"a late deletion":               {NoLoader, "Delete! Set=a ?", "Set=a Delete! ?"},
		"a late tag":                    {NoLoader, "InvalidateTag! Update=a ?", "InvalidateTag! Update=a! ?"},
		"a value behind a scan":         {NoLoader, "Set=a! InvalidatePrefix ?a", "Set=a! InvalidatePrefix! ?a"},
		"a value that vanishes":         {NoLoader, "Set=a Touch! ?", "Set=a! Touch! ?"},
		"a late Touch":                  {NoLoader, "Touch! Set=a ?a~", "Set=a Touch! ?a~"},
		"a value after Touch":           {NoLoader, "Set=a Set=b! Touch ?b", "Set=a Set=b! Touch ?b~"},
		"Touch revives no value":        {NoLoader, "Set=a! Set=b Touch ?a~", "Set=b Set=a! Touch ?a~"},

		"Load deletes a late value":      {Load, "Set=a! Set=b ??a", "Set=a! Set=b ?a ??"},
		"Load keeps no deleted value":    {Load, "Set=a! Invalidate ??a", "Delete! Set=a ??"},
		"Load allows only a shorter TTL": {Load, "Set=a! Touch ??a", "Touch! Set=a ??a~"},
		"GetFunc allows no late value":   {GetFunc, "Set=a! Set=b ?a", "Set=a! Set=b ?"},
	} {
		if findings := undone(test.loader, test.wrong); len(findings) != 1 {
			t.Errorf("%s: %q has %d findings, want 1", name, test.wrong, len(findings))
		}
		if findings := undone(test.loader, test.legal); findings != nil {
			t.Errorf("%s: %q is refused: %s", name, test.legal, findings)
		}
	}
}
