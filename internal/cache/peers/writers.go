package peers

import "github.com/go-nearcache/nearcache/internal/base/lists"

// maxWriters is the size of each of the two maps of writers. The maps need a limit, because a node gets a new ID on the
// bus at each start.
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
