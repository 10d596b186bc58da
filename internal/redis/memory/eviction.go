package memory

import (
	"container/list"
	"fmt"
	"slices"
	"strings"

	"github.com/go-nearcache/nearcache/internal/values/heapsize"
)

const (
	// itemOverhead is the estimated heap of an item besides its key and value: the struct and its index entries.
	itemOverhead = 256

	// trackedOverhead is the estimated heap of an entry of the tracking table, besides its key.
	trackedOverhead = 128
)

func sizeOf(key, value string) int64 {
	return heapsize.OfString(key) + heapsize.OfString(value) + itemOverhead
}

func trackedSize(key string) int64 { return heapsize.OfString(key) + trackedOverhead }

// LimitMemory sets maxmemory. 0 is no limit. A full server evicts the least recently used keys with a TTL first, and
// then keys without a TTL.
func (s *Server) LimitMemory(bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.maxBytes = bytes
	s.makeRoom(nil)
}

// Keep exempts the keys under a prefix from eviction, in all databases, until release is called.
func (s *Server) Keep(prefix string) (release func()) {
	s.changeKept(prefix, +1)
	return func() { s.changeKept(prefix, -1) }
}

func (s *Server) changeKept(prefix string, callers int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.kept[prefix] += callers; s.kept[prefix] == 0 {
		delete(s.kept, prefix)
	}
	for _, i := range s.slots {
		if strings.HasPrefix(i.key, prefix) {
			s.discharge(i)
			s.charge(i)
		}
	}
}

// Crowding describes the problem if keys without a TTL, or those that Keep exempts, have filled the server, so that new
// keys with a TTL evict each other. Otherwise it returns "".
func (s *Server) Crowding() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.crowdedOut || !s.isCrowded() {
		return ""
	}
	const format = "new items evict each other, because keys without a TTL take %d of the embedded store's %d bytes, " +
		"and open mirrors keep %d: delete such keys, give them a TTL, or raise embedded.Options.MaxBytes"
	return fmt.Sprintf(format, s.bytes-s.expiringBytes-s.keptBytes, s.maxBytes, s.keptBytes)
}

// The callers of the methods below hold s.mu.

func (s *Server) keeps(key string) bool {
	for prefix := range s.kept {
		if strings.HasPrefix(key, prefix) {
			return true
		}
	}
	return false
}

// evictionQueue returns the LRU list for an item that Keep does not exempt. Items with a TTL have their own list,
// because they are evicted first. Each list begins with its least recently used item.
func (s *Server) evictionQueue(i *item) *list.List {
	if i.ends != 0 {
		return &s.evictable[0]
	}
	return &s.evictable[1]
}

// charge adds an item's size to the memory in use, and makes the item the most recently used one.
func (s *Server) charge(i *item) {
	size := sizeOf(i.key, i.value)
	s.bytes += size
	if s.keeps(i.key) {
		s.keptBytes += size
	} else {
		i.use = s.evictionQueue(i).PushBack(i)
		s.expiringBytes += expiringSize(i)
	}
}

// discharge subtracts an item's size from the memory in use, and removes the item from its LRU list. Call it before
// changing the item's value or TTL, because those determine the size and the list.
func (s *Server) discharge(i *item) {
	size := sizeOf(i.key, i.value)
	s.bytes -= size
	if i.use == nil {
		s.keptBytes -= size
	} else {
		s.evictionQueue(i).Remove(i.use)
		i.use = nil
		s.expiringBytes -= expiringSize(i)
	}
}

// expiringSize returns the size of an item with a TTL, and 0 for any other.
func expiringSize(i *item) int64 {
	if i.ends == 0 {
		return 0
	}
	return sizeOf(i.key, i.value)
}

// isCrowded reports whether the keys that are evicted last or never leave less than a tenth of the room to the others.
func (s *Server) isCrowded() bool {
	room := s.maxBytes - s.trackedBytes
	return s.maxBytes > 0 && s.bytes-s.expiringBytes > room-room/10
}

// refusal returns the OOM error for a write that would not fit even after evicting every evictable key, or "" if the
// write fits. pairs is key, value, key, value and so on.
func (s *Server) refusal(database int, pairs ...string) failure {
	if s.full {
		return outOfMemory
	}
	size, kept := int64(0), s.keptBytes
	for pair := range slices.Chunk(pairs, 2) {
		size += sizeOf(pair[0], pair[1])
		if old := s.keys[place{database, pair[0]}]; old != nil && old.use == nil {
			kept -= sizeOf(old.key, old.value)
		}
	}
	if s.maxBytes == 0 || size+kept <= s.maxBytes {
		return ""
	}
	const format = "OOM the write takes %d bytes, the embedded store has %d, and open mirrors keep %d of those: " +
		"raise embedded.Options.MaxBytes"
	return failure(fmt.Sprintf(format, size, s.maxBytes, kept))
}

// makeRoom evicts items until the server is within maxmemory, or no evictable item is left. It never evicts written,
// the item that was just stored, which may be nil.
func (s *Server) makeRoom(written *item) {
	for q := range s.evictable {
		queue := &s.evictable[q]
		for s.maxBytes > 0 && s.bytes+s.trackedBytes > s.maxBytes && queue.Len() > 0 {
			oldest := queue.Front().Value.(*item)
			if oldest == written { // the item just written is the newest, so the list has no other
				break
			}
			s.crowdedOut = s.crowdedOut || oldest.ends != 0
			s.remove(oldest.place)
			s.evicted++
		}
	}
	s.crowdedOut = s.crowdedOut && s.isCrowded()
}

// memoryInfo returns the Memory section of INFO, or "" if there is no limit. A client that sees the LRU policy there
// sends TOUCH for its L1 hits, so that the server does not evict the hottest keys.
func (s *Server) memoryInfo() string {
	if s.maxBytes == 0 {
		return ""
	}
	return fmt.Sprintf("\r\n# Memory\r\nused_memory:%d\r\nmaxmemory:%d\r\nmaxmemory_policy:allkeys-lru\r\n", s.bytes, s.maxBytes)
}
