package dropin

import (
	"sync"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// A missTable holds the running misses by key. Its locks also serialize the changes to the entries.
type missTable [64]missStripe

// A missStripe holds the running misses of a subset of the keys. Callers of its methods hold its lock.
type missStripe struct {
	sync.Mutex
	running map[localcache.Key]*keyMisses
	demands [16]demand
}

// keyMisses is shared by the running misses of one key, which may have no entry yet.
type keyMisses struct {
	count       int
	filler      *Miss       // the latest miss whose reply will be cached
	lastArrival risingStamp // when the last reply about the key arrived; misses from before may return older data
}

func (t *missTable) lock(k localcache.Key) *missStripe {
	stripe := &t[k.Part(len(t))]
	stripe.Lock()
	return stripe
}

// join counts a running miss of a key, and returns the state that the key's misses share. The first miss provides that
// state as spare.
func (s *missStripe) join(k localcache.Key, spare *keyMisses) *keyMisses {
	running := s.running[k]
	if running == nil {
		running = spare
		lists.Put(&s.running, k, running)
	}
	running.count++
	return running
}

func (s *missStripe) leave(k localcache.Key, running *keyMisses) {
	running.count--
	if running.count == 0 {
		delete(s.running, k)
	}
}

// overtake records that a reply about the key has arrived. The running misses may return something older.
func (k *keyMisses) overtake(at stamp) { k.lastArrival.raise(at) }

func (k *keyMisses) setFiller(m *Miss) { k.filler = m }

// fills reports whether a running miss will store the reply to a command.
func (k *keyMisses) fills(command string) bool {
	m := k.filler
	return m != nil && !m.ended && m.command == command && m.token.Current()
}
