package dropin

import (
	"sync"
	"sync/atomic"
)

// A budget limits the commands that a plain client would not send: those of fills and fences. It starts full. A hit
// adds the command that it has saved. A miss adds a little, so that a workload without hits keeps trying.
//
// Work may begin while anything is left, so a large MGET can leave a debt.
type budget struct {
	// Counts has each key of an MGET as a read, but an MGET is one command.
	surplusHits, surplusMisses atomic.Int64

	mu      sync.Mutex
	missing credit // to the full budget
	counted credit // what the reads had added at the last look
}

// A credit is an amount of the budget.
type credit int64

const (
	perMiss    credit = 1 // so Redis runs at most 1/8 more commands than for a plain client, beyond one full budget
	perCommand credit = 8
	fullBudget        = 768 * perCommand // a cold L1 needs that much until its hits pay for its fills
)

// hasBudget reports whether a fill or a fence may begin. It adds the reads since its last call, so that a hit does not
// have to write to shared memory.
func (c *Cache) hasBudget() bool {
	b := &c.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	reads := c.Counts()
	hits := credit(int64(reads.Hits) - b.surplusHits.Load())
	misses := credit(int64(reads.Misses) - b.surplusMisses.Load())
	added := hits*perCommand + misses*perMiss
	if added > b.counted { // a read that L1 refuses counts as a hit for a moment
		b.missing = max(b.missing-(added-b.counted), 0)
		b.counted = added
	}
	return b.missing < fullBudget
}

func (b *budget) spend(commands int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.missing += credit(commands) * perCommand
}

// grant adds commands that hits elsewhere will save.
func (b *budget) grant(commands int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.missing = max(b.missing-credit(commands)*perCommand, 0)
}
