package background

import "sync"

// GrowStack gives a new goroutine's stack room for a command to Redis. Otherwise the stack would double several times
// on the way to the connection, which costs more than the rest of the goroutine.
func GrowStack() { grow[commandFrame](0) }

// GrowStackDeep is GrowStack with room for the read pipeline too.
func GrowStackDeep() { grow[readFrame](0) }

// Go runs do on a new goroutine, after GrowStack. It allocates once more than a go statement.
func Go(do func()) {
	go func() {
		GrowStack()
		do()
	}()
}

// GoIn runs do in a group, after GrowStackDeep.
func GoIn(group *sync.WaitGroup, do func()) {
	group.Go(func() {
		GrowStackDeep()
		do()
	})
}

// A frame of these sizes makes the runtime grow the stack to 8 and 16 KiB.
type (
	commandFrame [5 << 10]byte
	readFrame    [8 << 10]byte
)

// grow has a large frame, so calling it grows the stack in one step, while there is nothing to copy. The stack keeps
// that size. For i == 0, grow returns before it zeroes the frame, which would cost as much as the growing saves.
//
//go:noinline
func grow[Frame commandFrame | readFrame](i int) byte {
	if i == 0 {
		return 0
	}
	var frame Frame
	return frame[i]
}
