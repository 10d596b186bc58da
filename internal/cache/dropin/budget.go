package dropin

import (
	"sync"
	"sync/atomic"
)

// A budget limits the commands that a plain client would not send: those of fills and fences. It starts full. A hit
// adds the command that it has saved. A miss adds a little, so that a workload without hits keeps trying.
//
// The budget pays only for work that it covers. An MGET hits only if all its keys are filled, and may need more than
// a full budget. It then takes a loan, which delays no covered work: only what overflows a full budget repays it.
type budget struct {
	// Counts has each key of an MGET as a read, but an MGET is one command.
	surplusHits, surplusMisses atomic.Int64

	mu      sync.Mutex
	missing credit // to the full budget
	loan    credit
	counted credit // what the reads had added at the last look
}

// A credit is an amount of the budget.
type credit int64

const (
	perMiss    credit = 1 // so Redis runs at most 1/8 more commands than for a plain client, beyond one full budget
	perCommand credit = 8

	// All work needs minBudget to begin. Otherwise cheap fills would never leave enough for a hash or a small MGET.
	minBudget  = 64 * perCommand
	fullBudget = minBudget + 768*perCommand // a cold L1 needs that much until its hits pay for its fills
)

// hasBudget reports whether the fill of one key or a fence may begin.
func (c *Cache) hasBudget() bool {
	left, _ := c.balance()
	return left > minBudget
}

// hasBudgetFor reports whether an MGET may fill so many keys. It may borrow if the budget could repay the last loan.
func (c *Cache) hasBudgetFor(keys int) bool {
	left, loan := c.balance()
	covered := left > max(minBudget, credit(keys)*perCommand)
	return covered || left-loan > minBudget
}

// balance adds the reads since its last call, so that a hit does not have to write to shared memory.
func (c *Cache) balance() (left, loan credit) {
	b := &c.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	reads := c.Counts()
	hits := credit(int64(reads.Hits) - b.surplusHits.Load())
	misses := credit(int64(reads.Misses) - b.surplusMisses.Load())
	added := hits*perCommand + misses*perMiss
	if added > b.counted { // a read that L1 refuses counts as a hit for a moment
		b.add(added - b.counted)
		b.counted = added
	}
	return fullBudget - b.missing, b.loan
}

// add needs mu.
func (b *budget) add(amount credit) {
	overflow := max(amount-b.missing, 0)
	b.missing -= amount - overflow
	b.loan = max(b.loan-overflow, 0)
}

// spend pays for commands from the budget, or borrows all of them if it does not cover them.
func (b *budget) spend(commands int) {
	cost := credit(commands) * perCommand
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.missing+cost <= fullBudget {
		b.missing += cost
	} else {
		b.loan += cost
	}
}

// grant adds commands that were paid for and not run, or that hits elsewhere will save.
func (b *budget) grant(commands int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.add(credit(commands) * perCommand)
}
