package leaks

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/go-nearcache/nearcache"
)

// A workload is a way to use the library.
type workload struct {
	name    string
	uses    parts         // selects the conditions
	needs   parts         // all calls may fail while a condition breaks one of these
	timeout time.Duration // of each call; default defaultTimeout
	prepare func(*world) call
}

func (w workload) using(used parts) workload {
	w.uses = used
	return w
}

func (w workload) needing(needed parts) workload {
	w.needs |= needed
	return w
}

// within returns the workload with a short timeout.
func (w workload) within(timeout time.Duration) workload {
	w.timeout = timeout
	return w.needing(haste)
}

// patient returns the workload with a timeout that is enough for two slow loads in a row.
func (w workload) patient() workload {
	w.timeout = 5 * time.Second
	return w
}

// A call is one request to a service. i counts the requests.
type call func(ctx context.Context, i int) error

// What the usual kinds of cache use.
const (
	trackedCache = redis | tracking | database | items
	busCache     = broker | database | items
)

// hasty is a timeout for which one query is enough, but a slow Redis makes reads hedge.
const hasty = 280 * time.Millisecond

var (
	onRedis = nearcache.Options{Prefixes: []string{prefix}}
	onBus   = nearcache.Options{}
)

func withTracking(policy nearcache.TrackingPolicy) nearcache.Options {
	options := onRedis
	options.Tracking = policy
	return options
}

// except returns err unless it is the expected error.
func except(err, expected error) error {
	if errors.Is(err, expected) {
		return nil
	}
	return err
}

func keyRange(first, n int) (keys []string) {
	for i := range n {
		keys = append(keys, strconv.Itoa(first+i))
	}
	return keys
}

// hotKey returns one of two keys.
func hotKey(i int) string { return strconv.Itoa(i % 2) }

// hotKeys returns 5 of 18 keys.
func hotKeys(i int) []string { return keyRange(i*3%14, 5) }

// mixedKeys returns 1 to 12 of 25 keys.
func mixedKeys(i int) []string { return keyRange(i*3%14, 1+i*5%12) }

// feedKeys returns the 5 newest keys of a list that grows by one with each call.
func feedKeys(i int) []string { return keyRange(i, 5) }

// errorOf drops the value of a result.
func errorOf[V any](_ V, err error) error { return err }
