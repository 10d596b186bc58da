package readthrough

import "testing"

func TestStepAfterLease(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		leaseInput
		reader, writer leaseStep // a refresh decides as a writer does
	}{
		"a lease":                      {leaseInput{leased: true}, loadLeased, loadLeased},
		"a lease after the deadline":   {leaseInput{leased: true, cutOff: true}, loadLeased, loadLeased},
		"another node's lease":         {leaseInput{lost: true}, awaitHolder, awaitHolder},
		"a batch goes on":              {leaseInput{lost: true, joinsBatch: true}, loadWithBatch, loadWithBatch},
		"an outage":                    {leaseInput{}, loadUnleased, failUnleased},
		"an outage in a batch":         {leaseInput{joinsBatch: true}, loadUnleased, failUnleased},
		"a refused write":              {leaseInput{refused: true}, loadUnleased, failUnleased},
		"a cancelled try":              {leaseInput{cutOff: true}, awaitHolder, awaitHolder},
		"a right prediction":           {leaseInput{skipped: predictedMiss, leased: true}, loadLeased, loadLeased},
		"a wrong prediction":           {leaseInput{skipped: predictedMiss, lost: true}, resolveReply, resolveReply},
		"a prediction in an outage":    {leaseInput{skipped: predictedMiss}, resolveReply, resolveReply},
		"a known miss in an outage":    {leaseInput{skipped: knownMiss}, loadUnleased, failUnleased},
		"a known miss, refused writes": {leaseInput{skipped: knownMiss, refused: true}, awaitHolder, awaitHolder},
		"the same in a batch":          {leaseInput{skipped: knownMiss, refused: true, joinsBatch: true}, loadWithBatch, loadWithBatch},
	} {
		for shared, want := range map[bool]leaseStep{true: test.reader, false: test.writer} {
			in := test.leaseInput
			in.shared = shared
			if got := stepAfterLease(in); got != want {
				t.Errorf("%s, shared is %t: step %d, want %d", name, shared, got, want)
			}
		}
	}
}
