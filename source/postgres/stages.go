package postgres

import (
	"context"
	"slices"
)

// mostStages bounds the round trips of a batch.
const mostStages = 16

// A deliverFunc is the parameter of relay.Store.Take.
type deliverFunc = func(ctx context.Context, own, foreign []string) (failed []string)

// deliverInStages delivers a batch, and returns the keys that have failed. One call cannot order its keys, because it
// reaches shards in parallel, and Tagged caches last.
func deliverInStages(ctx context.Context, changes []change, deliver deliverFunc) map[string]bool {
	failed := map[string]bool{}
	for stages := stagesOf(changes); len(stages) > 0; stages = stages[1:] {
		if len(failed) > 0 { // each further stage might cost another timeout
			stages = [][]change{slices.Concat(stages...)}
		}
		own, foreign := keysOf(stages[0])
		for _, key := range deliver(ctx, own, foreign) {
			failed[key] = true
		}
	}
	return failed
}

// stagesOf puts each key into a later stage than its transaction's earlier keys of other families.
func stagesOf(changes []change) (stages [][]change) {
	for _, transaction := range transactionsOf(changes) {
		runs, families := runsOf(transaction)
		if len(runs) > mostStages {
			// Row triggers alternate for each row. Each repetition of all keys settles one more level of loaders.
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

// transactionsOf groups changes by their origin, and keeps their order.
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

// runsOf splits a transaction wherever the family changes, and counts the families.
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

// keysOf returns the keys to deliver, each once.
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
