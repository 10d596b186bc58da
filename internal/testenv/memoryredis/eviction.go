package memoryredis

import "fmt"

// itemOverhead is what an item takes besides its key and value: the item itself, and its places in the server's indexes.
const itemOverhead = 256

func sizeOf(key, value string) int64 { return int64(len(key)+len(value)) + itemOverhead }

// LimitMemory sets maxmemory, with the policy allkeys-lru. 0 is no limit.
func (s *Server) LimitMemory(bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.maxBytes = bytes
	s.makeRoom()
}

// The callers of the methods below hold s.mu.

// refusal returns why the server cannot store a value, or "".
func (s *Server) refusal(key, value string) failure {
	switch size := sizeOf(key, value); {
	case s.full:
		return outOfMemory
	case s.maxBytes > 0 && size > s.maxBytes:
		return failure(fmt.Sprintf("OOM the item takes %d bytes, and the whole store has %d: raise its MaxBytes", size, s.maxBytes))
	}
	return ""
}

// makeRoom evicts the least recently used items.
func (s *Server) makeRoom() {
	for s.maxBytes > 0 && s.bytes > s.maxBytes {
		s.remove(s.byUse.Front().Value.(*item).place)
		s.evicted++
	}
}

// memoryInfo returns the section of INFO that makes nodes report their hits with TOUCH. It is empty without a limit.
func (s *Server) memoryInfo() string {
	if s.maxBytes == 0 {
		return ""
	}
	return fmt.Sprintf("\r\n# Memory\r\nused_memory:%d\r\nmaxmemory:%d\r\nmaxmemory_policy:allkeys-lru\r\n", s.bytes, s.maxBytes)
}
