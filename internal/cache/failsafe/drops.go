package failsafe

import (
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// A dropLog keeps a running fetch from restoring a last good value that was dropped meanwhile:
//
//  1. A fetch reads an item from Redis.
//  2. The item is deleted, and the node drops its last good value.
//  3. The fetch returns, and would store the deleted item as the last good value.
//
// So each fetch takes a token, which a drop of its key invalidates. The log holds only the keys that are being fetched.
type dropLog struct {
	last  uint64 // the newest token
	valid map[localcache.Key]sharedToken
}

// A sharedToken belongs to all running fetches of a key that began after its last drop.
type sharedToken struct {
	token   uint64
	fetches int
}

func (l *dropLog) begin(hash localcache.Key) (token uint64) {
	t := l.valid[hash]
	if t.fetches++; t.fetches == 1 {
		l.last++
		t.token = l.last
	}
	lists.Put(&l.valid, hash, t)
	return t.token
}

func (l *dropLog) end(hash localcache.Key, token uint64) {
	switch t := l.valid[hash]; {
	case !l.isValid(hash, token):
	case t.fetches == 1:
		delete(l.valid, hash)
	default:
		l.valid[hash] = sharedToken{token, t.fetches - 1}
	}
}

func (l *dropLog) isValid(hash localcache.Key, token uint64) bool {
	return token != 0 && l.valid[hash].token == token
}

func (l *dropLog) add(hash localcache.Key) { delete(l.valid, hash) }
func (l *dropLog) addAll()                 { l.valid = nil }
