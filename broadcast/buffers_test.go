package broadcast

import "testing"

func TestSmallRecordGetsNoLargeBuffer(t *testing.T) {
	var pool bufferPool
	for range 20 { // a sync.Pool may drop any buffer
		pool.put(new([]byte), make([]byte, packBytes))
		if got := cap(*pool.getSized(100)); got < 100 || got > smallBuffer {
			t.Fatalf("a record of 100 bytes gets a buffer of %d", got)
		}
	}
}
