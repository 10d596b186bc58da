package background

// Go runs do on a goroutine of its own, whose stack has room for a round trip from the beginning. Otherwise the stack would be doubled several times on the way to the
// connection, which takes longer than all else that a goroutine costs.
func Go(do func()) {
	go func() {
		grow(0)
		do()
	}()
}

const roundTripStack = 8 << 10

// grow has so large a frame that the stack grows at once, while there is nothing on it to be copied. The stack keeps its size afterwards.
// For 0 it returns before it clears the frame, which would cost as much as growing.
//
//go:noinline
func grow(i uint) byte {
	if i == 0 {
		return 0
	}
	var frame [roundTripStack]byte
	return frame[i%roundTripStack]
}
