package fleet

import (
	"runtime"
	"strings"
)

const module = "github.com/go-nearcache/nearcache"

// libraryGoroutines returns the stack of each goroutine of the library, as one line.
func libraryGoroutines() []string {
	dump := make([]byte, 1<<20)
	dump = dump[:runtime.Stack(dump, true)]
	var stacks []string
	for goroutine := range strings.SplitSeq(string(dump), "\n\n") {
		functions := moduleFunctions(goroutine)
		if len(functions) == 0 {
			continue
		}
		outermost := functions[len(functions)-1]
		isHarness := strings.HasPrefix(outermost, "test/") || strings.HasPrefix(outermost, "internal/testenv/")
		isServer := strings.HasPrefix(outermost, "internal/redis/memory.")
		if !isHarness && !isServer {
			stacks = append(stacks, strings.Join(functions, " < "))
		}
	}
	return stacks
}

// moduleFunctions returns the functions of this module in a goroutine's dump, from the innermost one on.
func moduleFunctions(goroutine string) []string {
	var functions []string
	for line := range strings.Lines(goroutine) {
		if call, ours := strings.CutPrefix(line, module); ours {
			functions = append(functions, call[1:strings.LastIndexByte(call, '(')])
		}
	}
	return functions
}
