package services

import (
	"slices"
	"testing"
	"time"
)

func kinds(faults []fault) (all []faultKind) {
	for _, f := range faults {
		all = append(all, f.kind)
	}
	return all
}

func TestJudge(t *testing.T) {
	const bound = 100
	answered := func(tenant, answer string, began, ended time.Duration) exchange {
		return exchange{request: request{tenant: tenant}, began: began, ended: ended, answers: answers{"x": answer}}
	}
	failure := func(endpoint, text string, patience time.Duration) exchange {
		return exchange{request: request{endpoint: endpoint, patience: patience}, began: 20, ended: 30, failure: text}
	}
	uncached := []exchange{
		answered("a", "old", 0, 10),
		answered("b", "other", 0, 10),
		answered("a", "new", 200, 210),
	}
	for name, c := range map[string]struct {
		cached exchange
		want   []faultKind
	}{
		"current":                  {answered("a", "new", 900, 910), nil},
		"new during its write":     {answered("a", "new", 190, 200), nil},
		"new before its write":     {answered("a", "new", 190, 199), []faultKind{wrongAnswer}},
		"old at the bound":         {answered("a", "old", 310, 900), nil},
		"old past the bound":       {answered("a", "old", 311, 320), []faultKind{staleAnswer}},
		"another tenant's":         {answered("a", "other", 20, 30), []faultKind{wrongAnswer}},
		"absent although it is":    {answered("a", absent, 20, 30), []faultKind{wrongAnswer}},
		"never asked":              {answered("c", "old", 20, 30), []faultKind{wrongAnswer}},
		"failed":                   {failure("user", "closed", 0), []faultKind{failed}},
		"failed before giving up":  {failure("user", "closed", 11), []faultKind{failed}},
		"gave up":                  {failure("user", "canceled", 10), nil},
		"orphan among orders":      {failure("orders", orphanText, 0), []faultKind{failed}},
		"orphan elsewhere":         {failure("customer", orphanText, 0), []faultKind{failed}},
		"other failure of a batch": {failure("orders", "closed", 0), []faultKind{failed}},
	} {
		if got := kinds(history{uncached, []exchange{c.cached}}.judge(bound)); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
	broken := history{uncached: []exchange{failure("user", "closed", 0)}}
	if got := kinds(broken.judge(bound)); !slices.Equal(got, []faultKind{failed}) {
		t.Errorf("a failure of the uncached service: got %q", got)
	}
}

func TestCompareRows(t *testing.T) {
	kept, erased, other := row{"users", "(1,hash)"}, row{"users", "(1,)"}, row{"users", "(2,hash)"}
	for name, c := range map[string]struct {
		cached []row
		want   int
	}{
		"equal in another order": {[]row{other, kept}, 0},
		"a column erased":        {[]row{erased, other}, 2},
		"a row missing":          {[]row{kept}, 1},
		"a row added":            {[]row{kept, other, erased}, 1},
	} {
		if got := compareRows([]row{kept, other}, c.cached); len(got) != c.want {
			t.Errorf("%s: got %v, want %d faults", name, got, c.want)
		}
	}
}
