package deferral

import (
	"context"
	"runtime"
	"slices"
	"sync/atomic"
)

// maxFrames limits the search of InRun, which takes 70 to 150 ns for each frame.
const maxFrames = 256

var running atomic.Int64 // the calls of Run in this process

// Run calls the function of a scope. It is the stack frame that InRun looks for.
//
//go:noinline
func Run(ctx context.Context, run func(context.Context) error) error {
	running.Add(1)
	defer running.Add(-1)
	defer adoptStrays(ctx, strays.last.Load())
	return run(ctx)
}

// returnToRun is the address to which the function of every scope returns.
var returnToRun uintptr

func init() { // an initializer would form a cycle, because Run refers to the variable
	var caller [1]uintptr
	_ = Run(context.Background(), func(context.Context) error {
		runtime.Callers(2, caller[:]) // skips Callers and this function
		return nil
	})
	returnToRun = caller[0]
}

// InRun reports whether the function of a scope is among the callers. It cannot see a scope from a goroutine that the
// function has started, or from more than maxFrames calls away. It also cannot see whether the function's transaction
// is still open.
func InRun() bool { return running.Load() != 0 && isRunOnStack() }

//go:noinline
func isRunOnStack() bool {
	var callers [maxFrames]uintptr
	n := runtime.Callers(2, callers[:]) // skips Callers and this function
	run := slices.Index(callers[:n], returnToRun)
	return run >= 0 && !slices.ContainsFunc(callers[:run], unwinds)
}

// unwinds reports whether a frame runs deferred calls. The frames behind it stay on the stack, although their functions
// may have ended.
func unwinds(returnAddress uintptr) bool {
	name := runtime.FuncForPC(returnAddress - 1).Name()
	return name == "runtime.gopanic" || name == "runtime.Goexit"
}
