package dropin

import (
	"sync"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// A missTable holds the running misses by key. Its locks also serialize the changes to the entries.
type missTable [64]missStripe

// The methods of a missStripe need its lock.
type missStripe struct {
	sync.Mutex
	running map[localcache.Key]*keyMisses
}

// keyMisses is shared by the running misses of one key, which may have no entry yet.
type keyMisses struct {
	count       int
	filler      *Miss       // the latest miss that fills
	lastArrival risingStamp // of a reply that overtakes them
}

func (t *missTable) lock(k localcache.Key) *missStripe {
	stripe := &t[k.Part(len(t))]
	stripe.Lock()
	return stripe
}

// join counts a miss of a key. It uses spare if no other miss is running.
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
