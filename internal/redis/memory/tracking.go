package memory

import (
	"slices"
	"strings"

	"github.com/go-nearcache/nearcache/internal/lists"
)

// A trackingMode says which keys a connection gets pushes for.
type trackingMode int

const (
	untracked trackingMode = iota
	byPrefix               // BCAST
	byKey                  // the keys that the connection has read, once for each read
)

// A trackingTable has the readers of each key. Like that of Redis, it ignores databases and keeps closed connections.
type trackingTable map[string][]*connection

// track is CLIENT TRACKING.
func track(c *connection, args []string) any {
	if len(args) == 1 && strings.EqualFold(args[0], "OFF") {
		c.tracking, c.prefixes = untracked, nil
		return status("OK")
	}
	mode := byKey
	var prefixes []string
	for rest := args; len(rest) > 0; rest = rest[1:] {
		switch option := strings.ToUpper(rest[0]); {
		case option == "ON":
		case option == "BCAST":
			mode = byPrefix
		case option == "PREFIX" && len(rest) > 1:
			prefixes, rest = append(prefixes, rest[1]), rest[1:]
		default:
			return failure("ERR this Redis is in the memory of the process, and its CLIENT TRACKING takes only BCAST and PREFIX: " +
				"set DisableCache in the options of rueidis")
		}
	}
	switch {
	case mode == byKey && prefixes != nil:
		return failure("ERR PREFIX option requires BCAST mode to be enabled")
	case mode == byPrefix && prefixes == nil:
		prefixes = []string{""}
	}
	c.tracking, c.prefixes = mode, prefixes
	c.wire.becomeLink()
	return status("OK")
}

// trackingInfo is CLIENT TRACKINGINFO.
func trackingInfo(c *connection) any {
	flags, redirect := []any{"on"}, 0
	switch c.tracking {
	case untracked:
		flags, redirect = []any{"off"}, -1
	case byPrefix:
		flags = append(flags, "bcast")
	}
	return pairs{"flags", flags, "redirect", redirect, "prefixes", anys(c.prefixes)}
}

// LimitTrackedKeys sets tracking-table-max-keys. The server invalidates random keys beyond the limit. 0 is no limit.
func (s *Server) LimitTrackedKeys(limit int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.maxTracked = limit
	s.trimTracked()
}

// Registrations returns tracking_total_items: the readers of all keys, closed connections included.
func (s *Server) Registrations() (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, readers := range s.tracked {
		n += len(readers)
	}
	return n
}

// The callers of the methods below hold s.mu.

// register notes that a connection has read a key, whether the key exists or not.
func (s *Server) register(c *connection, key string) {
	if c.tracking != byKey || slices.Contains(s.tracked[key], c) {
		return
	}
	if s.tracked[key] == nil {
		s.trackedBytes += trackedSize(key)
	}
	s.tracked[key] = append(s.tracked[key], c)
}

// changed pushes a key to the connections that track it.
func (s *Server) changed(key string) {
	for c := range s.connections {
		if c.tracking == byPrefix && lists.UnderOneOf(key, c.prefixes) {
			c.send(push{"invalidate", []any{key}})
		}
	}
	s.invalidateReaders(key)
}

// invalidateReaders pushes a key to its readers, and forgets them.
func (s *Server) invalidateReaders(key string) {
	if s.tracked[key] == nil {
		return
	}
	for _, c := range s.tracked[key] {
		if c.tracking == byKey {
			c.sendAfterReply(push{"invalidate", []any{key}})
		}
	}
	delete(s.tracked, key)
	s.trackedBytes -= trackedSize(key)
}

func (s *Server) trimTracked() {
	for key := range s.tracked {
		if s.maxTracked == 0 || len(s.tracked) <= s.maxTracked {
			return
		}
		s.invalidateReaders(key)
	}
}

// flushed tells every tracking connection of a flush, which also ends all registrations.
func (s *Server) flushed() {
	for c := range s.connections {
		if c.tracking != untracked {
			c.sendAfterReply(push{"invalidate", nil})
		}
	}
	clear(s.tracked)
	s.trackedBytes = 0
}
