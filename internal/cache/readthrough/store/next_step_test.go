package store

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough/fetch"
)

func TestStepAfterLease(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		leaseInput
		reader, writer Step // a refresh decides as a writer does
	}{
		"a lease":                      {leaseInput{leased: true}, LoadLeased, LoadLeased},
		"a lease after the deadline":   {leaseInput{leased: true, cutOff: true}, LoadLeased, LoadLeased},
		"another node's lease":         {leaseInput{lost: true}, AwaitHolder, AwaitHolder},
		"a batch goes on":              {leaseInput{lost: true, joinsBatch: true}, LoadWithBatch, LoadWithBatch},
		"an outage":                    {leaseInput{}, LoadUnleased, FailUnleased},
		"an outage in a batch":         {leaseInput{joinsBatch: true}, LoadUnleased, FailUnleased},
		"a refused write":              {leaseInput{refused: true}, LoadUnleased, FailUnleased},
		"a cancelled try":              {leaseInput{cutOff: true}, AwaitHolder, AwaitHolder},
		"a right prediction":           {leaseInput{skipped: fetch.PredictedMiss, leased: true}, LoadLeased, LoadLeased},
		"a wrong prediction":           {leaseInput{skipped: fetch.PredictedMiss, lost: true}, ResolveReply, ResolveReply},
		"a prediction in an outage":    {leaseInput{skipped: fetch.PredictedMiss}, ResolveReply, ResolveReply},
		"a known miss in an outage":    {leaseInput{skipped: fetch.KnownMiss}, LoadUnleased, FailUnleased},
		"a known miss, refused writes": {leaseInput{skipped: fetch.KnownMiss, refused: true}, AwaitHolder, AwaitHolder},
		"the same in a batch":          {leaseInput{skipped: fetch.KnownMiss, refused: true, joinsBatch: true}, LoadWithBatch, LoadWithBatch},
	} {
		for shared, want := range map[bool]Step{true: test.reader, false: test.writer} {
			in := test.leaseInput
			in.shared = shared
			if got := stepAfterLease(in); got != want {
				t.Errorf("%s, shared is %t: step %d, want %d", name, shared, got, want)
			}
		}
	}
}
