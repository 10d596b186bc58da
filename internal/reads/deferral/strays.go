package deferral

import (
	"bytes"
	"context"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// A stray is an invalidation that the function of a scope has made with another context, and so before the commit. The
// scope repeats it when the function has ended.
//
// Only the goroutine tells which scope that is, so this file, and no other, asks for a goroutine's ID. That takes up to
// 200 µs. A scope asks only if the process has made a stray while it ran, so a correct program never does.
type stray struct {
	serial uint64
	target Target
	names  []string
}

var strays struct {
	last atomic.Uint64 // the serial of the latest stray

	mu          sync.Mutex
	byGoroutine map[string][]stray // in the order of their serials
}

// Repeat makes each Run of this goroutine record names in its scope. InRun must be true.
func Repeat(target Target, names []string) {
	if len(names) == 0 {
		return
	}
	id := goroutineID()
	names = lists.Map(names, strings.Clone) // the caller may reuse the memory
	strays.mu.Lock()
	defer strays.mu.Unlock()
	made := stray{serial: strays.last.Add(1), target: target, names: names}
	lists.Put(&strays.byGoroutine, id, append(strays.byGoroutine[id], made))
}

// adoptStrays records the strays that this goroutine has made since a serial was the latest. It leaves them to an
// enclosing Run too, because this scope may have been opened with the outer context, inside that one's transaction.
func adoptStrays(scope context.Context, since uint64) {
	if strays.last.Load() == since {
		return
	}
	for _, s := range takeStrays(goroutineID(), since, InRun()) {
		Record(scope, s.target, s.names...)
	}
}

// maxStaying limits the strays that a goroutine leaves to an enclosing scope, which may never end.
const maxStaying = 10_000

// takeStrays returns a goroutine's strays after a serial, and removes them unless they stay. The earlier ones belong to
// enclosing scopes.
func takeStrays(id string, since uint64, stay bool) []stray {
	strays.mu.Lock()
	defer strays.mu.Unlock()
	all := strays.byGoroutine[id]
	first := len(all)
	for first > 0 && all[first-1].serial > since {
		first--
	}
	switch {
	case stay && len(all) <= maxStaying:
	case first == 0:
		delete(strays.byGoroutine, id)
	default:
		strays.byGoroutine[id] = all[:first]
	}
	return slices.Clone(all[first:])
}

// goroutineID returns the beginning of this goroutine's stack trace, as in "goroutine 42".
func goroutineID() string {
	trace := make([]byte, 32)
	id, _, _ := bytes.Cut(trace[:runtime.Stack(trace, false)], []byte(" ["))
	return string(id)
}
