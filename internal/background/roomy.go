package background

// Go runs do on a new goroutine whose stack has room for a command to Redis. Otherwise the stack would double several
// times on the way to the connection, which costs more than the rest of the goroutine.
func Go(do func()) {
	go func() {
		grow[commandFrame](0)
		do()
	}()
}

// GoDeep is Go with room for the stages of a read as well.
func GoDeep(do func()) {
	go func() {
		grow[readFrame](0)
		do()
	}()
}

// These frames lead to stacks of 8 and 16 KiB.
type (
	commandFrame [5 << 10]byte
	readFrame    [8 << 10]byte
)

// grow has so large a frame that the stack grows at once, while it holds nothing to copy. The stack keeps that size.
// For 0, grow returns before it clears the frame, which would cost as much as growing.
//
//go:noinline
func grow[Frame commandFrame | readFrame](i int) byte {
	if i == 0 {
		return 0
	}
	var frame Frame
	return frame[i]
}
