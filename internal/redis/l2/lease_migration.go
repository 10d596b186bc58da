package l2

import (
	"cmp"
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
)

// lua.Replace compares a lease with its key's lag tombstone. While their slot migrates, the two may be on different
// servers, and the script would find no tombstone. So the command declares both keys. In a migrating slot, Redis then
// replies TRYAGAIN unless one server holds both, and the node makes the comparison itself.

// declaredTombstone returns the lag tombstone that a replacement must declare, or nil.
func (ls *Leases) declaredTombstone(p Replacement) []string {
	if !ls.store.Servers.Slotted() {
		return nil
	}
	storesLoad := p.TTL > 0 && isLease([]byte(p.Expected)) && !IsWriteMarker([]byte(p.Expected))
	lag, _ := ls.store.Caches.TombstoneTTLs(p.Key)
	if !storesLoad || lag == 0 {
		return nil
	}
	return []string{CompanionKey(p.Key, lagSuffix)}
}

// replaceInMigration is Replace after TRYAGAIN. It need not be atomic, because a later deletion ends the lease.
func (ls *Leases) replaceInMigration(ctx context.Context, p Replacement) (replaced bool, err error) {
	// In this order, the time between the two reads counts against storing.
	tombstoneTTL, tombstoneErr := ls.remainingTTL(ctx, CompanionKey(p.Key, lagSuffix))
	leaseTTL, leaseErr := ls.remainingTTL(ctx, p.Key)
	if err := cmp.Or(tombstoneErr, leaseErr); err != nil {
		ls.dropMarker(nil, p.Key, p.Expected)
		return false, err
	}
	if tombstoneTTL > leaseTTL { // the load began within the lag
		p.Data, p.TTL = nil, 0
	}
	return ls.replace(ctx, p, nil)
}

func (ls *Leases) replaceManyInMigration(ctx context.Context, replacements []*Replacement) {
	background.ForEach(len(replacements), func(i int) {
		p := replacements[i]
		p.Replaced, p.Err = ls.replaceInMigration(ctx, *p)
	})
}

// remainingTTL follows redirections. It returns 0 for a key that does not exist.
func (ls *Leases) remainingTTL(ctx context.Context, key string) (time.Duration, error) {
	keys, replies := []string{key}, make([]Reply, 1)
	ls.store.FetchTTLs(ctx, keys, ls.store.Servers.Owners(keys), replies)
	return replies[0].TTL, replies[0].TTLErr
}
