package postgres

import (
	"context"
	"slices"
)

// mostStages limits how many consecutive round trips to Redis one batch takes.
const mostStages = 16

// A deliverFunc invalidates keys, and returns those that have failed. own has the keys under this relay's registered
// prefixes, and foreign those under other services' prefixes.
type deliverFunc = func(ctx context.Context, own, foreign []string) (failed []string)

// deliverInStages invalidates a batch in consecutive calls that keep each transaction's order, and returns the keys
// that have failed. A single call cannot order its keys, because it reaches Redis servers in parallel, and Tagged
// caches last.
func deliverInStages(ctx context.Context, changes []change, deliver deliverFunc) map[string]bool {
	failed := map[string]bool{}
	for stages := stagesOf(changes); len(stages) > 0; stages = stages[1:] {
		if len(failed) > 0 { // send the rest in one call, because each stage might cost another timeout
			stages = [][]change{slices.Concat(stages...)}
		}
		own, foreign := keysOf(stages[0])
		for _, key := range deliver(ctx, own, foreign) {
			failed[key] = true
		}
	}
	return failed
}

// stagesOf splits a batch into stages. A key gets a later stage than the earlier keys of its transaction that have
// another family (key prefix).
func stagesOf(changes []change) (stages [][]change) {
	for _, transaction := range transactionsOf(changes) {
		runs, families := runsOf(transaction)
		if len(runs) > mostStages {
			// Row triggers alternate between key prefixes for each row, which would need too many stages. Instead, all
			// of the transaction's keys are sent once for each prefix. If a loader has meanwhile rebuilt an item from
			// another cache's stale item, the next repetition deletes the rebuilt item again.
			runs = slices.Repeat([][]change{transaction}, min(families, mostStages))
		}
		for n, run := range runs {
			if n == len(stages) {
				stages = append(stages, nil)
			}
			stages[n] = append(stages[n], run...)
		}
	}
	return stages
}

// transactionsOf groups changes by the transaction that wrote them, and keeps their order.
func transactionsOf(changes []change) (transactions [][]change) {
	indexes := map[origin]int{}
	for _, c := range changes {
		n, isKnown := indexes[c.origin]
		if !isKnown {
			n = len(transactions)
			indexes[c.origin] = n
			transactions = append(transactions, nil)
		}
		transactions[n] = append(transactions[n], c)
	}
	return transactions
}

// runsOf splits a transaction's changes into runs of consecutive keys of one family (key prefix). It also counts the
// distinct families.
func runsOf(transaction []change) (runs [][]change, families int) {
	seen, start := map[string]bool{}, 0
	for n, c := range transaction {
		if n+1 == len(transaction) || transaction[n+1].family != c.family {
			seen[c.family] = true
			runs, start = append(runs, transaction[start:n+1]), n+1
		}
	}
	return runs, len(seen)
}

// keysOf returns the distinct keys to invalidate: those under this relay's registered prefixes, and those under other
// services' prefixes.
func keysOf(changes []change) (own, foreign []string) {
	seen := make(map[string]bool, len(changes))
	for _, c := range changes {
		if !c.deliverable() || seen[c.Key] {
			continue
		}
		seen[c.Key] = true
		if c.Own {
			own = append(own, c.Key)
		} else {
			foreign = append(foreign, c.Key)
		}
	}
	return own, foreign
}
