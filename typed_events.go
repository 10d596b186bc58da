package nearcache

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/keycodec"
	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/lists"
)

func (c *typedCache) events(ctx context.Context, buffer int) <-chan Event {
	return c.member.feed.subscribe(ctx, buffer)
}

// A feed delivers the events of one cache to its subscribers and to InspectHandler. It implements readthrough.Events.
type feed struct {
	keys     keycodec.Space
	node     *node.Node
	switches *readthrough.Switches
	lost     atomic.Uint64

	itemPrefix string // the Config.Prefix that the user has set
	ofTags     bool   // the cache holds a Tagged's tags, not items, so InspectHandler omits its hits

	mu          sync.Mutex                 // guards the fields below, readthrough.Subscribed, and channel sends
	subscribers map[chan Event]func() bool // each with the function that stops watching its context
	closed      bool
}

func (f *feed) subscribe(ctx context.Context, buffer int) <-chan Event {
	events := make(chan Event, max(buffer, 1))
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		close(events)
		return events
	}
	lists.Put(&f.subscribers, events, context.AfterFunc(ctx, func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.remove(events)
	}))
	f.switches.Set(readthrough.Subscribed, true)
	return events
}

// remove ends a subscription unless it has ended. The caller holds the lock.
func (f *feed) remove(events chan Event) {
	if stop := f.subscribers[events]; stop != nil {
		stop()
		close(events)
		delete(f.subscribers, events)
		f.switches.Set(readthrough.Subscribed, len(f.subscribers) > 0)
	}
}

func (f *feed) close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closed = true
	for events := range f.subscribers {
		f.remove(events)
	}
}

func (f *feed) Hit(key string, absent bool) {
	if !f.ofTags {
		f.node.Watcher.Activity().Hit(f.itemPrefix, f.keys.User(key))
	}
	if absent {
		f.send(EventHit, key, "", ErrNotFound)
	} else {
		f.send(EventHit, key, "", nil)
	}
}

func (f *feed) Miss(key string)              { f.send(EventMiss, key, "", nil) }
func (f *feed) Loaded(key string, err error) { f.send(EventLoad, key, "", err) }

// itemKey converts the Redis key of a Tagged's item to Config.Prefix plus the user's key. It removes the generations,
// the random numbers that stand for the item's tags: see Tagged.
func (f *feed) itemKey(full string) string {
	return f.itemPrefix + f.keys.User(full[len(f.keys.Prefix):])
}

func (f *feed) send(kind EventKind, key, cause string, err error) {
	if f.switches.Flags()&readthrough.Subscribed == 0 {
		return
	}
	event := Event{Kind: kind, Key: strings.Clone(f.keys.User(key)), Cause: cause, Err: err, At: time.Now()}
	f.mu.Lock()
	defer f.mu.Unlock()
	for events := range f.subscribers {
		select {
		case events <- event:
		default:
			f.lost.Add(1)
		}
	}
}
