package l2

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/usercode"
)

// A Finder looks up the Redis keys of tagged items, which depend on their tags' current generations. It must be
// comparable, because the pending deletions with equal Finders share one call.
type Finder interface {
	// Find returns a key or an error for each name under which a deletion was queued.
	Find(ctx context.Context, names []string) (keys []string, failures []error)
}

// ErrNoTags means that an item's key is unknown, because the user's tag function did not return.
var ErrNoTags = errors.New("nearcache: the tags function did not return")

// findKeys returns a Redis key or an error for each deletion.
func findKeys(ctx context.Context, due []deletion) (keys []string, failures []error) {
	keys, failures = make([]string, len(due)), make([]error, len(due))
	var byFinder map[Finder][]int
	for i, d := range due {
		keys[i] = d.name
		if d.find != nil {
			lists.Put(&byFinder, d.find, append(byFinder[d.find], i))
		}
	}
	var finding sync.WaitGroup
	for finder, indexes := range byFinder {
		finding.Go(func() {
			found, errs := findGuarded(ctx, finder, lists.Pick(keys, indexes))
			for n, i := range indexes {
				keys[i], failures[i] = found[n], errs[n]
			}
		})
	}
	finding.Wait()
	return keys, failures
}

// findGuarded fails all names if Find does not return, because it has reached the user's code.
func findGuarded(ctx context.Context, finder Finder, names []string) (keys []string, failures []error) {
	if ending := usercode.Run(func() { keys, failures = finder.Find(ctx, names) }); ending != nil {
		return names, slices.Repeat([]error{fmt.Errorf("%w: %w", ErrNoTags, ending)}, len(names))
	}
	return keys, failures
}
