package gossip

// store retains encoded frames for retransmission. Above limit bytes, it evicts the oldest frames.
type store struct {
	limit  int
	bytes  int
	frames map[id][]byte
	order  []id // order[head:] lists the retained frames, oldest first
	head   int
}

type id struct {
	sender string
	number uint64
}

func newStore(limit int) *store { return &store{limit: limit, frames: make(map[id][]byte)} }

// overhead estimates the bytes of bookkeeping for each retained frame, which count towards the store's limit.
const overhead = 128

func (s *store) add(key id, encoded []byte) {
	if _, again := s.frames[key]; again {
		return
	}
	s.frames[key] = encoded
	s.order = append(s.order, key)
	s.bytes += len(encoded) + overhead
	for s.bytes > s.limit && s.head < len(s.order)-1 { // the newest frame stays, even if it exceeds the limit
		s.bytes -= len(s.frames[s.order[s.head]]) + overhead
		delete(s.frames, s.order[s.head])
		s.order[s.head] = id{}
		s.head++
	}
	if s.head > 1024 && s.head > len(s.order)/2 {
		s.order = append(s.order[:0], s.order[s.head:]...)
		s.head = 0
	}
}

// oldest returns the sequence number of the oldest retained frame, or 0 if the store is empty. It is meaningful only if
// all frames have the same sender.
func (s *store) oldest() uint64 {
	if s.head == len(s.order) {
		return 0
	}
	return s.order[s.head].number
}
