package heapsize

// OfString returns the heap bytes of a string's content, rounded as the allocator does.
func OfString(s string) int64 { return allocated(len(s), false) }
