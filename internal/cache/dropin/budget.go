package dropin

import (
	"sync/atomic"
)

// A budget limits optional work, such as a fence, to what its hits have saved. Hits add much to the balance. Misses add
// a little, so that the work is tried again now and then. Concurrent callers may overshoot either end slightly.
type budget struct{ balance atomic.Int32 }

func (b *budget) has(amount int32) bool { return b.balance.Load() >= amount }

func (b *budget) spend(amount int32) { b.balance.Add(-amount) }

func (b *budget) add(amount, limit int32) {
	if balance := b.balance.Load(); balance < limit {
		b.balance.Add(min(amount, limit-balance))
	}
}
