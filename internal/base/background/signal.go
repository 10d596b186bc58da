package background

// A Signal wakes one goroutine. Wake-ups that the goroutine has not yet received are merged into one. A nil Signal
// wakes nobody.
type Signal chan struct{}

// NewSignal makes a Signal, which one goroutine receives from.
func NewSignal() Signal { return make(Signal, 1) }

// Give wakes the receiver. It does not block.
func (s Signal) Give() {
	select {
	case s <- struct{}{}:
	default:
	}
}
