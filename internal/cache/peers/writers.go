package peers

import "github.com/go-nearcache/nearcache/internal/lists"

// maxWriters is the minimum number of recent writers that a node remembers. The set needs a limit, because each start
// of a process is a new origin.
const maxWriters = 4096

// writers is the set of nodes that have announced a write. When recent is full, it replaces older.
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
