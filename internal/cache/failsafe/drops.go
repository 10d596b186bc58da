package failsafe

import (
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// A dropLog keeps a running fetch from bringing back a dropped value. It holds the valid token of each key that is being fetched,
// so it is exact, and its size follows the running fetches.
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
