package heapsize

// OfString returns what the allocator sets aside for the bytes of a string.
func OfString(s string) int64 { return allocated(len(s), false) }
