package main

import (
	"context"
	"errors"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// openLate opens a cache that cannot reach Redis until a first read has failed. The node must then do as well in the
// event as one that has started normally.
func openLate(ctx context.Context, a *actor) (*subject, error) {
	a.tap.refuses.Store(true)
	s, err := openCache(ctx, a)
	if err != nil {
		return s, err
	}
	if _, err := s.get(ctx, hotKeys); !errors.Is(err, nearcache.ErrUnavailable) {
		return s, errors.Join(errors.New("drills: a read without Redis does not fail with ErrUnavailable"), err)
	}
	a.tap.refuses.Store(false)
	if a.phase == starting { // the event may keep Redis down
		return s, nil
	}
	// Calls during the first connection could clear by chance what the outage has left behind.
	return s, rig.Retry(ctx, s.health)
}
