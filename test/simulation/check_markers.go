package simulation

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

// This file has what Config.NoMarkers promises, and what it gives up.

// unmarked reports whether a node's loads store in Redis without a lease. Node 0 does so if any node does.
func (s *settings) unmarked(node int) bool {
	return s.config.NoMarkers && s.redis && (!s.mixedMarkers || node%2 == 0)
}

// storesMarker reports whether a command puts a marker or a header into a key.
func storesMarker(command []string) bool {
	isMarker := func(i int) bool {
		return i < len(command) && strings.HasPrefix(command[i], strings.TrimSuffix(l2.ReservedPrefix, "\x00"))
	}
	if command[0] == "SET" {
		return isMarker(2)
	}
	if !strings.HasPrefix(command[0], "EVAL") {
		return false
	}
	keys, _ := strconv.Atoi(command[2])
	return isMarker(4 + keys) // after the keys: what the first one holds, and what it is to hold
}

func checkOnlyValues(h *history) string {
	for node, commands := range h.commands {
		for _, m := range commands {
			if m.storesMarker && h.unmarked(node) {
				return fmt.Sprintf("node %d stored a marker at %v", node, m.at)
			}
		}
	}
	return ""
}

// mayBeUndone reports whether a load without a lease may have stored the value of a read after a later write had deleted the key.
// That is the loss of guarantees 5 and 7. The value of a nested loader is that of its input.
func (h *history) mayBeUndone(r *read, w *write) bool {
	if !h.config.NoMarkers || !r.found {
		return false
	}
	return slices.ContainsFunc(h.loads, func(l *load) bool {
		loaded, ok := l.rows[item{l.cache, r.item.key}]
		isSource := ok && loaded.version == r.value.Version && (l.cache == r.item.cache || h.nested)
		return isSource && h.unmarked(l.node) && l.outcome == succeeded && l.ended.before(r.ended) &&
			h.mayStoreAfter(l, w) && !h.mustLoadAgain(r, l)
	})
}

// mayStoreAfter reports whether a load's store may follow a write. The writer's own node prevents that, unless Redis is late.
func (h *history) mayStoreAfter(l *load, w *write) bool {
	if h.affected(l.node, l.ended.at, l.ended.at+h.margin(), with(dataStalls, cut)...) {
		return w.began.at <= l.ended.at+h.aftermath()
	}
	knows := w.node == l.node && w.binding != never
	return !knows && w.began.at <= l.ended.at+h.margin()
}

// mustLoadAgain reports whether a Fresh read has certainly found the key empty, and then waited for a load of its own node.
func (h *history) mustLoadAgain(r *read, l *load) bool {
	alone := !slices.ContainsFunc(h.items[r.item].loads, func(other *load) bool {
		return other.node != l.node && other.overlaps(l.began.at-h.leaseTTL(), r.ended.at)
	})
	direct := r.bound == fresh && r.reader() == cacheReader && r.bypassed == 0 && r.keys == 0 && !r.inner
	return direct && alone && l == h.loadOf(r) && r.node == l.node && r.began.at+h.margin() < l.ended.at &&
		h.calm(r.began.at, r.ended.at)
}

// mayRepeatUnmarked reports whether a second load of an item is due to NoMarkers. No lease tells it of another node's
// load, or of a value that has arrived since its fetch. A read with a bound takes no value from an earlier load.
func (h *history) mayRepeatUnmarked(first, second *load) bool {
	if !h.unmarked(first.node) && !h.unmarked(second.node) {
		return false
	}
	fetchedBeforeStore := second.wanted() <= first.ended.at+h.margin()
	if first.node != second.node || second.caller == nil {
		return fetchedBeforeStore || second.caller == nil
	}
	couldNotJoin := !second.began.before(first.ended)
	return fetchedBeforeStore && couldNotJoin
}

// loadsBesideUnmarked reports whether an input of a series of computations had a further load beside one without a lease.
// The commands of that load change the input once more, and L1 keeps the result that Redis refused for MaxStaleness.
func (h *history) loadsBesideUnmarked(series []*computation) bool {
	first, last := series[0], series[len(series)-1]
	since := first.began.at - h.options.MaxStaleness - h.margin()
	return h.config.NoMarkers && slices.ContainsFunc(first.input.reads, func(r *read) bool {
		loads := lists.Filter(h.items[r.item].loads, func(l *load) bool { return l.overlaps(since, last.began.at) })
		return len(loads) > 1 && slices.ContainsFunc(loads, func(l *load) bool { return h.unmarked(l.node) })
	})
}
