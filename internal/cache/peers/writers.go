package peers

import "github.com/go-nearcache/nearcache/internal/lists"

// maxWriters is how many of the latest writers are remembered at least. Each start of a process is a new origin.
const maxWriters = 4096

// writers is the set of origins that have announced a change.
type writers struct{ recent, older map[string]bool }

func (w *writers) add(origin string) {
	if w.recent[origin] {
		return
	}
	if len(w.recent) == maxWriters {
		w.recent, w.older = nil, w.recent
	}
	lists.Put(&w.recent, origin, true)
}

func (w *writers) has(origin string) bool { return w.recent[origin] || w.older[origin] }
