package main

import (
	"sync/atomic"
	"time"
)

// The readers are a closed loop. On a slow machine, or under the race detector, they fill the run queue until no connection comes up within its timeout.
// Each failed read then dials again, and the nodes never recover. So readers and writers measure how late they wake up, and slow down when the process is overloaded.
const (
	tolerableLateness = 20 * time.Millisecond
	longestPause      = 2 * time.Second
)

// lateness is how much the latest backOff overslept.
var lateness atomic.Int64

func overloaded() bool { return time.Duration(lateness.Load()) > tolerableLateness }

// backOff sleeps for pause, or longer if the process is overloaded.
func backOff(pause time.Duration) {
	pause = min(max(pause, 20*(time.Duration(lateness.Load())-tolerableLateness)), longestPause)
	began := time.Now()
	time.Sleep(pause)
	lateness.Store(int64(time.Since(began) - pause))
}
