package service

import (
	"slices"
	"time"
)

// busyPool returns a service whose writes cause all its loads, and share their pool. While the source is locked, writes
// time out in the pool's queue. If those writes cause loads too, the pool stays full.
func (d dice) busyPool() Service {
	s := d.updated(1)
	s.Event.Kind = LockedSource
	return s
}

// taggedLists returns a service in which each write invalidates all pages of a list.
func (d dice) taggedLists() Service {
	pages := d.count(2, 4)
	s := d.updated(pages)
	s.ListPages = pages
	s.Source.Capacity++ // the advised MaxConcurrentLoads keeps one connection from loads
	s.Event.Kind = oneOf(d, LockedSource, RedisOutage)
	return s
}

// updated returns a service whose pool is about 70 % busy if each write invalidates that many keys. The caller chooses
// the kind of its event.
func (d dice) updated(keysPerWrite int) Service {
	const length = 20 * time.Second
	load, connections := d.duration(150*ms, 250*ms), d.count(4, 8)
	invalidations := int(d.factor(0.7, 0.8) * float64(connections) * float64(length/load))
	s := Service{
		Nodes:         oneOf(d, 1, 1, 2),
		RoundTrip:     d.duration(200*time.Microsecond, 2*ms),
		Keys:          24 * connections, // whole lists of 2, 3 or 4 pages
		StoredPercent: 100,
		TTL:           10 * time.Minute,
		LoadTimeout:   5 * time.Second,
		Source:        Source{Load: load, Update: 5 * ms, Spread: 0.05, Limit: Pool, Capacity: connections},
		Traffic: Traffic{
			Length: length, Reads: 15 * invalidations, Deadline: time.Second,
			Writes: invalidations / keysPerWrite, WriteKind: Update,
		},
		Event: Event{At: d.duration(time.Second, 2*time.Second), Lasts: d.duration(2500*ms, 3500*ms)},
	}
	s.Requests = d.requests(s)
	return s
}

// hotItems returns a service with RefreshInvalidated, whose few items are hot on every node. Its event leaves some of
// them with nothing to store. Their requests end just before, so any later load is the cache's own doing.
func (d dice) hotItems() Service {
	const seconds, hitsPerSecond = 10, 60 // of one key on one node
	nodes, keys := d.count(1, 3), d.count(3, 6)
	s := Service{
		Nodes:              nodes,
		RoundTrip:          d.duration(200*time.Microsecond, 2*ms),
		Keys:               keys,
		StoredPercent:      100,
		TTL:                10 * time.Minute,
		LoadTimeout:        5 * time.Second,
		RefreshInvalidated: 1000,
		Source:             Source{Load: d.duration(2*ms, 30*ms), Spread: 0.2},
		Traffic: Traffic{
			Length: seconds * time.Second, Reads: seconds * hitsPerSecond * nodes * keys, Deadline: 200 * ms,
			Writes: d.count(5, 30), WriteKind: Delete,
		},
		Event: Event{Kind: oneOf(d, DeletedRows, BrokenRows), At: 3 * time.Second, Rows: d.count(1, 2)},
	}
	s.Requests = slices.DeleteFunc(d.requests(s), func(r Request) bool {
		return r.Keys[0] < s.Event.Rows && r.At+s.Traffic.Deadline >= s.Event.At
	})
	return s
}

// List returns the keys that a write of one key invalidates: all pages of its list, or only that key.
func (s Service) List(key int) []int {
	keys := make([]int, max(1, s.ListPages))
	for page := range keys {
		keys[page] = key - key%len(keys) + page
	}
	return keys
}
