package rabbitmq

import (
	"math/rand/v2"
	"strings"
	"sync"
)

// nameAlphabet has the characters of a queue's name. A search that meets no refusal ends at the last one.
const nameAlphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789abcdefghijklmnopqrstuvwxyz-_.:%~" + nameStart

// A search evicts the queues that refuse messages. It spells their names in the roster from their random ends.
type search struct {
	refuses func(suffixes ...string) bool // probes the queues that have one of the suffixes
	evict   func(name string) error
}

// run evicts one queue, and then all others at once. Pods that die together have similar names, so the first name saves
// most probes for the others. like is a name that the first one may resemble.
func (s search) run(like string) {
	endings := extensions("")
	// Each writer begins with another queue.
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

// evictOne evicts a queue with one of the suffixes, and returns its name or "". It gives up when it spells a name again.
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

// spell extends a suffix to a name. Before each character, it tries whether the name begins as like does.
// A queue that recovers or is deleted meanwhile leads it astray, so refused says whether that very name refuses.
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

// bisect returns a suffix that a refusing queue has, or else the last one.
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

// extensions returns the suffixes that are one character longer.
func extensions(suffix string) (longer []string) {
	for _, character := range nameAlphabet {
		longer = append(longer, string(character)+suffix)
	}
	return longer
}
