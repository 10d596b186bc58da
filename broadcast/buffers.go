package broadcast

import "sync"

// A bufferPool reuses the byte slices in which messages are encoded.
type bufferPool struct{ spare sync.Pool }

// Records and frames have separate pools, because a frame is often far larger than its records.
var recordBuffers, frameBuffers bufferPool

const (
	// maxPooledBuffer is the largest buffer that returns to a pool, so that a few huge frames do not pin memory.
	maxPooledBuffer = 2 * packBytes
	// smallBuffer is a capacity that is not too large for any message.
	smallBuffer = 1 << 10
)

// get returns an empty buffer of any capacity.
func (p *bufferPool) get() *[]byte {
	if b, ok := p.spare.Get().(*[]byte); ok {
		return b
	}
	return new([]byte)
}

// getSized returns an empty buffer for about size bytes. The outbox counts only a message's length, so a small message
// must not wait there in a large buffer.
func (p *bufferPool) getSized(size int) *[]byte {
	b := p.get()
	if cap(*b) < size || cap(*b) > max(2*size, smallBuffer) {
		*b = make([]byte, 0, size)
	}
	return b
}

// put returns b to the pool. used is the result of appending to b.
func (p *bufferPool) put(b *[]byte, used []byte) {
	if cap(used) <= maxPooledBuffer {
		*b = used[:0]
		p.spare.Put(b)
	}
}
