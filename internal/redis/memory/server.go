// Package memory is an in-memory Redis, for package embedded and for tests. It implements what nearcache uses: strings with TTLs,
// eviction, tracking by prefix and by key, and the scripts of package lua. It opens no socket, so it runs in a testing/synctest bubble.
// A [Route] injects network faults.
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
	run     string // the run ID
	started time.Time
	running sync.WaitGroup

	mu           sync.Mutex
	keys         map[place]*item
	slots        []*item        // see scan
	mostKeys     int            // since the indexes were last rebuilt
	evictable    [2]list.List   // of *item: see evictionQueue
	kept         map[string]int // the prefixes of Keep, with their numbers of callers
	keptBytes    int64
	expiries     expiries
	alarm        *time.Timer // for the first expiry; nil until there is one
	bytes        int64       // see sizeOf
	maxBytes     int64
	connections  map[*connection]struct{}
	scripts      map[string]script // by SHA-1, once EVAL has sent the text
	tracked      trackingTable
	trackedBytes int64
	maxTracked   int
	disabled     map[string]bool
	dialled      int
	changes      int
	expired      int
	evicted      int
	full         bool
	loading      bool
	closed       bool
}

// New returns an empty server.
func New() *Server {
	return &Server{
		run: rand.Text(), started: time.Now(), tracked: make(trackingTable), kept: make(map[string]int),
		keys: make(map[place]*item), connections: make(map[*connection]struct{}), scripts: make(map[string]script),
	}
}

// Dial returns a connection over a route without faults.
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

// SetFull makes the server behave as one that has reached maxmemory under the policy noeviction: it refuses to store values.
func (s *Server) SetFull(full bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.full = full
}

// Evict removes a key of database 0, as maxmemory does.
func (s *Server) Evict(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.remove(place{key: key}) {
		s.evicted++
	}
}

// NewRun gives the server another run ID, as a restart does.
func (s *Server) NewRun() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.run = rand.Text()
}

// SetLoading makes the server behave as one that reads its data after a restart: it accepts connections, and answers other commands with LOADING.
func (s *Server) SetLoading(loading bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.loading = loading
}

// Disable makes commands such as "ROLE" or "CLIENT TRACKING" unknown, as managed services do. It replaces the previous list.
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
