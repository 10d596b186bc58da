// Package usercode calls functions and methods that users of the library have written. They may panic, end their goroutine (runtime.Goexit, which
// every failing test calls), or return a nil pointer as an error.
package usercode

import (
	"fmt"
	"runtime"
	"runtime/debug"

	"github.com/go-nearcache/nearcache/internal/background"
)

// An Ending is how a function ended that did not return.
type Ending struct {
	Value any    // what was passed to panic; nil for runtime.Goexit
	Stack []byte // of its goroutine
}

func (e *Ending) Error() string {
	if e.Value == nil {
		return "it ended its goroutine (runtime.Goexit)"
	}
	return fmt.Sprintf("it panicked: %v", e.Value)
}

// Summary describes the ending without the value of a panic, which may hold cached data.
func (e *Ending) Summary() string {
	if failure, ok := e.Value.(runtime.Error); ok {
		return failure.Error()
	} else if e.Value != nil {
		return fmt.Sprintf("a panic with a %T", e.Value)
	}
	return "runtime.Goexit"
}

// Run calls do on a goroutine of its own, since runtime.Goexit ends the one that it is called on. It returns nil if do has returned.
func Run(do func()) *Ending {
	ended := make(chan *Ending)
	go func() {
		var ending *Ending
		defer func() { ended <- ending }()
		Catch(do, func(e *Ending) { ending = e })
	}()
	return <-ended
}

// Go calls do on a new goroutine and sends its result, or that of caught if do panics or exits the goroutine.
// The goroutine does not wait for a receiver, so the caller may abandon it.
func Go[T any](do func() T, caught func(*Ending) T) <-chan T {
	result := make(chan T, 1)
	background.Go(func() { Catch(func() { result <- do() }, func(e *Ending) { result <- caught(e) }) })
	return result
}

// Catch calls do on the caller's goroutine, and calls caught if do panics or exits the goroutine. After runtime.Goexit, Catch does not return.
func Catch(do func(), caught func(*Ending)) {
	returned := false
	defer func() {
		if !returned {
			caught(Caught(recover()))
		}
	}()
	do()
	returned = true
}

// Caught returns the Ending for a result of recover. It is for callers that defer their own recovery instead of using Catch.
func Caught(recovered any) *Ending {
	return &Ending{Value: printable(recovered), Stack: debug.Stack()}
}

// printable returns a value of a panic if its methods can be called, and else its type.
func printable(recovered any) any {
	if recovered == nil {
		return nil
	}
	ended := make(chan bool)
	go func() {
		sound := false
		defer func() { _ = recover(); ended <- sound }()
		if err, ok := recovered.(error); ok {
			inspect(err)
		}
		_ = fmt.Sprint(recovered)
		sound = true
	}()
	if <-ended {
		return recovered
	}
	return fmt.Sprintf("a %T whose methods fail", recovered)
}
