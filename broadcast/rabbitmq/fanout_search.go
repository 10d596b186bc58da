package rabbitmq

import (
	"math/rand/v2"
	"strings"
	"sync"
)

// nameAlphabet has every character that a search must try to discover a queue's name. nameStart must be last: bisect
// picks the last character if no probe is nacked, and nameStart then ends the search.
const nameAlphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789abcdefghijklmnopqrstuvwxyz-_.:%~" + nameStart

// A search finds and deletes the queues that make the broker nack messages. It discovers each name one character at a
// time, starting at the name's random end. For each character it bisects the alphabet with probe messages: see
// fanout_evict.go.
type search struct {
	refuses func(suffixes ...string) bool // reports whether a queue whose name has one of the suffixes nacks a probe
	evict   func(name string) error
}

// run finds and deletes one queue that nacks messages, and then all others in parallel. Pods that die together have
// similar queue names, so the first name serves as a guess that saves most probes for the others. like is the guess for
// the first name.
func (s search) run(like string) {
	endings := extensions("")
	// Shuffle, so that concurrent publishers start with different queues.
	rand.Shuffle(len(endings), func(i, j int) { endings[i], endings[j] = endings[j], endings[i] })
	first := s.evictOne(endings, like, make(map[string]bool))
	if first == "" {
		return
	}
	var all sync.WaitGroup
	for _, ending := range endings {
		all.Go(func() {
			spelled := map[string]bool{first: true}
			for s.evictOne([]string{ending}, first, spelled) != "" {
			}
		})
	}
	all.Wait()
}

// evictOne deletes one nacking queue whose name has one of the suffixes, and returns that name or "". spelled holds the
// names that were already found. evictOne gives up when it finds one of them again, so that it cannot loop forever.
func (s search) evictOne(suffixes []string, like string, spelled map[string]bool) string {
	for s.refuses(suffixes...) {
		name, refused := s.spell(s.bisect(suffixes), like)
		if spelled[name] {
			break
		}
		spelled[name] = true
		if refused && s.evict(name) == nil {
			return name
		}
	}
	return ""
}

// spell extends the suffix of a nacking queue's name to the whole name, one character at a time. Before each step, it
// guesses that the rest of the name is the same as in like. The result can be wrong if a queue recovers or is deleted
// meanwhile. So refused reports whether a probe to exactly that name was nacked.
func (s search) spell(suffix, like string) (name string, refused bool) {
	for !strings.HasPrefix(suffix, nameStart) {
		guess := like[:max(len(like)-len(suffix), len(nameStart))] + suffix
		if s.refuses(guess) {
			return guess, true
		}
		suffix = s.bisect(extensions(suffix))
	}
	return suffix, s.refuses(suffix)
}

// bisect finds by binary search a suffix that a nacking queue's name has. It returns the last suffix if no probe is
// nacked.
func (s search) bisect(suffixes []string) string {
	for len(suffixes) > 1 {
		if half := len(suffixes) / 2; s.refuses(suffixes[:half]...) {
			suffixes = suffixes[:half]
		} else {
			suffixes = suffixes[half:]
		}
	}
	return suffixes[0]
}

// extensions returns suffix with each character of nameAlphabet prepended in turn.
func extensions(suffix string) (longer []string) {
	for _, character := range nameAlphabet {
		longer = append(longer, string(character)+suffix)
	}
	return longer
}
