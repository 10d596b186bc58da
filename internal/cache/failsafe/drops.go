package failsafe

import (
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// maxDrops is how many keys each half of a dropLog holds.
const maxDrops = 1024

// A dropLog records which keys were dropped recently, so that a running fetch cannot bring back a deleted value.
// It is exact for at least the last maxDrops keys. Before those, every key counts as dropped.
type dropLog struct {
	count         uint64                    // of drops so far, which numbers them
	recent, older map[localcache.Key]uint64 // the last drop of each key
	rotated, lost uint64                    // count when recent and older were started
}

func (l *dropLog) add(hash localcache.Key) {
	if len(l.recent) == maxDrops {
		l.recent, l.older, l.rotated, l.lost = nil, l.recent, l.count, l.rotated
	}
	l.count++
	lists.Put(&l.recent, hash, l.count)
}

func (l *dropLog) addAll() {
	n := l.count + 1
	*l = dropLog{count: n, rotated: n, lost: n}
}

// since reports whether the key may have been dropped after count had the given value.
func (l *dropLog) since(count uint64, hash localcache.Key) bool {
	return max(l.lost, l.recent[hash], l.older[hash]) > count
}
