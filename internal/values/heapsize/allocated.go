package heapsize

// Go's allocator rounds each object up to a size class. The classes are measured once at start-up, and not hard-coded.
const (
	fineStep, fineEnd     = 8, 1 << 10
	coarseStep, coarseEnd = 128, 32 << 10
	pageBytes             = 8 << 10

	// An object with pointers that is larger than headerless gets a header of pointerHeader bytes.
	pointerHeader, headerless = 8, 512

	// Objects without pointers that are smaller than tiny share a block of that size.
	tiny = 16
)

var (
	fine   = classes(fineStep, fineEnd)
	coarse = classes(coarseStep, coarseEnd)
)

func classes(step, end int) []uint16 {
	of := make([]uint16, end/step+1)
	for i := 1; i < len(of); i++ {
		of[i] = uint16(min(cap(append([]byte(nil), make([]byte, i*step)...)), 1<<16-1))
	}
	return of
}

// allocated returns the bytes that Go's allocator uses for an object of n bytes.
func allocated(n int, pointers bool) int64 {
	if pointers && n > headerless {
		n += pointerHeader
	}
	switch {
	case n <= 0:
		return 0
	case n < tiny && !pointers:
		return tiny / (tiny / int64(n))
	case n <= fineEnd:
		return int64(fine[(n+fineStep-1)/fineStep])
	case n <= coarseEnd:
		return int64(coarse[(n+coarseStep-1)/coarseStep])
	}
	return (int64(n) + pageBytes - 1) / pageBytes * pageBytes
}
