// Package usercode safely calls functions and methods that users of the library have written. Such code may panic, call
// runtime.Goexit (as t.Fatal does), or return a typed nil pointer as an error.
package usercode

import (
	"fmt"
	"runtime"
	"runtime/debug"

	"github.com/go-nearcache/nearcache/internal/base/background"
)

// An Ending describes a function that did not return, because it panicked or called runtime.Goexit.
type Ending struct {
	Value any    // what was passed to panic; nil for runtime.Goexit
	Stack []byte // the stack trace of the function's goroutine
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

// Run calls do and waits for it. It returns nil if do has returned normally. do runs on its own goroutine, so that
// runtime.Goexit cannot end the caller's.
func Run(do func()) *Ending {
	ended := make(chan *Ending)
	go func() {
		var ending *Ending
		defer func() { ended <- ending }()
		Catch(do, func(e *Ending) { ending = e })
	}()
	return <-ended
}

// Go calls do on a new goroutine, and sends the result on the returned channel. If do panics or exits the goroutine, it
// sends the result of caught. The channel is buffered, so the caller may abandon it.
func Go[T any](do func() T, caught func(*Ending) T) <-chan T {
	result := make(chan T, 1)
	go func() {
		background.GrowStack()
		Catch(func() { result <- do() }, func(e *Ending) { result <- caught(e) })
	}()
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

// printable returns the value of a panic if it can be formatted without another panic. Otherwise it returns a
// description of its type.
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
