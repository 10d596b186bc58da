package buffers

import "testing"

func TestSmallRecordGetsNoLargeBuffer(t *testing.T) {
	var pool Pool
	for range 20 { // a sync.Pool may drop any buffer
		pool.Put(new([]byte), make([]byte, maxPooledBuffer/2))
		if got := cap(*pool.GetSized(100)); got < 100 || got > smallBuffer {
			t.Fatalf("a record of 100 bytes gets a buffer of %d", got)
		}
	}
}
