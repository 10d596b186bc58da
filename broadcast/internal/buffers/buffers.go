// Package buffers reuses the byte slices in which the bus encodes messages and frames.
package buffers

import "sync"

// A Pool holds unused buffers.
type Pool struct{ spare sync.Pool }

// Records and Frames are separate pools, because a frame is often far larger than its records.
var (
	Records Pool
	Frames  Pool
)

const (
	// maxPooledBuffer is the largest buffer that returns to a pool, so that a few huge frames do not pin memory. It is
	// twice the size of the bus's largest batch.
	maxPooledBuffer = 128 << 10
	// smallBuffer is a capacity that is not too large for any message.
	smallBuffer = 1 << 10
)

// Get returns an empty buffer of any capacity.
func (p *Pool) Get() *[]byte {
	if b, ok := p.spare.Get().(*[]byte); ok {
		return b
	}
	return new([]byte)
}

// GetSized returns an empty buffer for about size bytes. The limit of the send queue counts only a message's length,
// so a small message must not wait there in a large buffer.
func (p *Pool) GetSized(size int) *[]byte {
	b := p.Get()
	if cap(*b) < size || cap(*b) > max(2*size, smallBuffer) {
		*b = make([]byte, 0, size)
	}
	return b
}

// Put returns b to the pool. used is the result of appending to b.
func (p *Pool) Put(b *[]byte, used []byte) {
	if cap(used) <= maxPooledBuffer {
		*b = used[:0]
		p.spare.Put(b)
	}
}
