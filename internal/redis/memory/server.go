// Package memory is an in-memory Redis emulator, for package embedded and for tests. It implements what nearcache uses:
// strings with TTLs, eviction, BCAST and per-key tracking, and the scripts of package lua. It opens no socket, so it
// runs in a testing/synctest bubble. A [Route] injects network faults.
//
// The tests of this package send every command and script to a real server too, and compare replies, pushes and counters.
package memory

import (
	"container/list"
	"crypto/rand"
	"errors"
	"net"
	"strings"
	"sync"
	"time"
)

// A Server is an in-memory Redis. Its methods may be called from any goroutine.
type Server struct {
	running sync.WaitGroup

	mu            sync.Mutex
	run           string // run_id in INFO, by which clients detect a restart
	started       time.Time
	restored      int // the keys with which the process has started
	replication   replication
	cluster       *cluster // nil outside a cluster
	keys          map[place]*item
	slots         []*item        // all items; the cursor of SCAN is an index into it
	mostKeys      int            // the peak of len(keys) since the last shrinkIndexes
	evictable     [2]list.List   // LRU lists of *item: those with a TTL, and those without
	crowdedOut    bool           // a key with a TTL was evicted, and isCrowded has held since
	expiringBytes int64          // the size of the items in evictable[0]
	kept          map[string]int // prefixes that Keep exempts from eviction, with a reference count
	keptBytes     int64
	expiries      expiries
	alarm         *time.Timer // fires when the next key expires; nil until a key has had a TTL
	bytes         int64       // the estimated heap of all items: see sizeOf
	maxBytes      int64
	connections   map[*connection]struct{}
	scripts       map[string]script // for EVALSHA: the scripts that EVAL has sent, by SHA-1
	tracked       trackingTable
	trackedBytes  int64
	maxTracked    int
	disabled      map[string]bool
	dialled       int
	changes       int
	evicted       int
	full          bool
	readOnly      bool
	loading       bool
	instant       bool
	closed        bool
}

// New returns an empty server.
func New() *Server {
	return &Server{
		run: rand.Text(), started: time.Now(), replication: replication{id: rand.Text()},
		tracked: make(trackingTable), kept: make(map[string]int),
		keys: make(map[place]*item), connections: make(map[*connection]struct{}), scripts: make(map[string]script),
	}
}

// Dial returns a connection to the server that has no latency and no injected faults.
func (s *Server) Dial() (net.Conn, error) { return s.NewRoute().Dial() }

// Do executes a command in database 0, as another program would. The reply is a string, an int, an int64, nil or a []any.
func (s *Server) Do(name string, args ...string) (any, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := &connection{server: s}
	switch reply := c.execute(append([]string{name}, args...)).(type) {
	case failure:
		return nil, errors.New(string(reply))
	case status:
		return string(reply), nil
	default:
		return reply, nil
	}
}

// SetFull makes the server refuse to store values, like a Redis that has reached maxmemory with the policy noeviction.
func (s *Server) SetFull(full bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.full = full
}

// SetReadOnly makes the server refuse writes and scripts with READONLY, like a replica. See also SetDemoted.
func (s *Server) SetReadOnly(readOnly bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readOnly = readOnly
}

// Evict removes a key of database 0 and counts an eviction, as if Redis had reached maxmemory.
func (s *Server) Evict(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.remove(place{key: key}) {
		s.evicted++
	}
}

// NewRun gives the server another run ID and replication ID, as a restart does. It keeps its data and its connections.
func (s *Server) NewRun() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.run, s.replication = rand.Text(), replication{id: rand.Text()}
}

// SetLoading makes the server behave like a Redis that loads its data after a restart. It accepts connections and
// answers the handshake, INFO and ROLE. Other commands fail with LOADING.
func (s *Server) SetLoading(loading bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.loading = loading
}

// SetInstant makes all routes of the server ignore their latency and their delays, also for the bytes in transit.
func (s *Server) SetInstant(instant bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.instant = instant
	for c := range s.connections {
		c.wire.route.change(func() { c.wire.setInstant(instant) })
	}
}

// Disable makes the server reject commands such as "ROLE" or "CLIENT TRACKING" as unknown, as managed services do. It
// replaces the previous list.
func (s *Server) Disable(names ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.disabled = make(map[string]bool)
	for _, name := range names {
		s.disabled[strings.ToUpper(name)] = true
	}
}

// Close resets all connections, and waits for the goroutines of the server.
func (s *Server) Close() {
	s.mu.Lock()
	s.closed = true
	for c := range s.connections {
		c.wire.route.change(c.wire.reset)
	}
	s.mu.Unlock()
	s.running.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.flush(func(place) bool { return true })
	if s.alarm != nil {
		s.alarm.Stop()
	}
}
