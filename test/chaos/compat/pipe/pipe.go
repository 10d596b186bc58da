// Package pipe is how the judge of compatibility speaks to a node in a process of its own: lines of JSON, answered in any order.
package pipe

import (
	"bufio"
	"io"
)

// Lines reads lines of any length that is used here.
func Lines(from io.Reader) *bufio.Scanner {
	lines := bufio.NewScanner(from)
	lines.Buffer(nil, 16<<20)
	return lines
}

// A Setup is the first line that a node is told.
type Setup struct {
	Redis    string // address
	Replica  string // the address of a replica to follow; "" for none
	Tracking int    // a nearcache.TrackingPolicy
}

// The caches of a node.
const (
	Plain   = "plain"   // Redis is the truth
	JSON    = "json"    // the same with the default codec
	Loaded  = "loaded"  // a loader is behind it, and so are the next ones
	Tagged  = "tagged"  // with tags
	Lagging = "lagging" // with SourceLag; not under RequireKeyTracking
	PubSub  = "pubsub"  // without Redis, on a bus over Pub/Sub
	Streams = "streams" // the same over Streams
)

// Hang is what the source holds for a key whose load does not end.
const Hang = "hang"

// SourceKey names the key of Redis that is the source of a cache's item.
func SourceKey(cache, key string) string { return "source:" + cache + ":" + key }

// Tag gives ten keys of the cache Tagged one tag.
func Tag(key string) string { return "tag " + key[:len(key)-1] }

// The operations.
const (
	Get        = "get"
	Fresh      = "fresh"
	Set        = "set"
	Delete     = "delete"
	Invalidate = "invalidate" // the tag of the key
	Empty      = "empty"      // InvalidatePrefix of the cache
	Fence      = "fence"
	Faults     = "faults"  // the value describes what the cache's bus lost or did not understand, or is ""
	Follows    = "follows" // the value is the replica that the node follows, or ""
)

// A Request asks for one operation.
type Request struct {
	ID    uint64
	Op    string
	Cache string
	Key   string
	Value string `json:",omitempty"`
}

// A Reply answers a request. The first one, without an ID, says that the node is open.
type Reply struct {
	ID     uint64
	Value  string `json:",omitempty"`
	Absent bool   `json:",omitempty"`
	Error  string `json:",omitempty"`
}
