package writeorder

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"
)

// A History is the record of a run. The check sees nothing else.
type History struct {
	loader Loader
	items  map[string]*timeline

	// Stuck says why the node has not started, or has not recovered after the faults. It is nil otherwise.
	Stuck error
}

// A timeline is what happened to one item.
type timeline struct {
	writes []*write
	looks  []look
}

// A moment is a point in a run. The order tells apart moments with the same virtual time.
type moment struct {
	order int
	at    time.Duration // since the callers began
}

// never is later than every moment.
var never = moment{order: math.MaxInt}

func (m moment) before(other moment) bool { return m.order < other.order }

// A write is a call that changes one item or more.
type write struct {
	do           action
	value        string // "" unless the action stores one
	began, ended moment // ended is never while the call runs
	err          error
}

// A look is the state of an item at one moment.
type look struct {
	moment
	state
	settled bool // all calls have returned, and the node's pending work is done
}

// trace lists the writes and the looks of an item, in the order of their beginnings.
func (t *timeline) trace() string {
	lines := map[int]string{}
	for _, w := range t.writes {
		lines[w.began.order] = fmt.Sprintf("%s(%s) from %v to %v: %.150v", w.do, w.value, w.began.at, w.ended.at, w.err)
	}
	for _, l := range t.looks {
		lines[l.order] = fmt.Sprintf("  at %v, Redis holds %v", l.at, l.state)
	}
	var text strings.Builder
	for _, order := range slices.Sorted(maps.Keys(lines)) {
		text.WriteString(lines[order] + "\n")
	}
	return text.String()
}
