package dropin

import "sync"

// An allowance limits the extra commands that caching sends to Redis: those of fills, such as PTTL, of background
// fences, and of copies. The allowance starts full. A hit adds the command that it has saved. A miss adds an eighth of
// a command, so that a workload without hits still fills now and then. Each key of an MGET counts as a read.
//
// Work normally starts only if the allowance covers it. But an MGET hits only if all its keys are cached, which may
// cost more than the allowance ever holds. Such an MGET takes a loan. What reads earn counts for both the allowance and
// the loan. So the loan delays no other fills, and other fills do not delay its repayment.
type allowance struct {
	mu      sync.Mutex
	missing credit // how far the allowance is below fullAllowance
	loan    credit
	counted credit // the total that reads had earned at the last call of balance
}

// A credit is the unit of the allowance: an eighth of a Redis command.
type credit int64

const (
	// A miss earns 1/8 of a command. So Redis runs at most 1/8 more commands than without L1, plus one full allowance.
	// Loans can spend what reads earn a second time.
	perMiss    credit = 1
	perCommand credit = 8

	// No fill or fence starts while the allowance is below minAllowance. Otherwise fills of single strings would spend
	// each credit at once, and the costlier fill of a hash or a small MGET would never be covered.
	minAllowance  = 64 * perCommand
	fullAllowance = minAllowance + 768*perCommand // a cold L1 needs that much until its hits pay for its fills
)

// hasAllowance reports whether the allowance allows the fill of one key, or a fence.
func (c *Cache) hasAllowance() bool {
	left, _ := c.balance()
	return left > minAllowance
}

// hasAllowanceForCopy reports whether the copy of a whole key may start. It may use what minAllowance keeps from the
// fills, because the fills of that key's fields would leave it nothing.
func (c *Cache) hasAllowanceForCopy() bool {
	left, _ := c.balance()
	return left >= smallCopy
}

// hasAllowanceFor reports whether the allowance of extra commands lets an MGET cache this many keys. Other fills can
// keep the allowance at minAllowance for good. So an MGET that costs more may borrow, if what is left would repay the
// earlier loans.
func (c *Cache) hasAllowanceFor(keys int) bool {
	left, loan := c.balance()
	cost := credit(keys) * perCommand
	covered := left > max(minAllowance, cost)
	mayBorrow := cost > minAllowance && left > loan
	return covered || mayBorrow
}

// balance returns the remaining allowance and the outstanding loan. It first credits the hits and misses since its last
// call, so that a hit itself need not write to the allowance.
func (c *Cache) balance() (left, loan credit) {
	a := &c.allowance
	a.mu.Lock()
	defer a.mu.Unlock()
	reads := c.Counts()
	added := credit(reads.Hits)*perCommand + credit(reads.Misses)*perMiss
	if added > a.counted { // the total can dip, because L1 counts a hit before the reply's checks can refuse it
		earned := added - a.counted
		a.missing = max(a.missing-earned, 0)
		a.loan = max(a.loan-earned, 0)
		a.counted = added
	}
	return fullAllowance - a.missing, a.loan
}

// spend charges the allowance for extra commands. If the allowance does not cover them, the whole cost is added to the
// loan.
func (a *allowance) spend(commands int) {
	cost := credit(commands) * perCommand
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.missing+cost <= fullAllowance {
		a.missing += cost
	} else {
		a.loan += cost
	}
}

// overdraw is spend without a loan, for the pages of a copy. The allowance can fall below zero, and then stops all
// other work until reads have repaid it.
func (a *allowance) overdraw(commands int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.missing += credit(commands) * perCommand
}

// grant credits commands that were charged but not run, or that the hits of a derived value will save.
func (a *allowance) grant(commands int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.missing = max(a.missing-credit(commands)*perCommand, 0)
}
