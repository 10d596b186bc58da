package erased

import "unsafe"

// Inline is a header and a value in one allocation, so that a hit follows no further pointer. Code without type
// parameters holds only the address of the header.
type Inline[H, V any] struct {
	Header H
	Value  V
}

// After returns the address of the value that follows a header. The header must be part of an Inline[H, V].
func After[V, H any](header *H) *V { return &(*Inline[H, V])(unsafe.Pointer(header)).Value }
