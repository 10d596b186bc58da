package memory

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"strings"
	"time"
)

// replication is the server's position in its stream of changes, as INFO reports it.
type replication struct {
	id      string // master_replid
	offset  int64  // master_repl_offset; Redis counts bytes, and this server counts changes
	backlog bool   // a replica has attached; until then the offset does not advance
	demoted bool

	link      ReplicaLink
	stalledAt int64 // the offset that a Stalled replica has acknowledged

	formerID string // master_replid2: the ID of the primary that this server has replaced, or ""
	forkedAt int64  // second_repl_offset: the first offset that it has not received from that primary, or 0
}

// A ReplicaLink is the state of the one replica that INFO reports while the server has a backlog.
type ReplicaLink int

// The states of the replica.
const (
	InSync   ReplicaLink = iota // it acknowledges each change at once
	Stalled                     // it is connected, and acknowledges no further change
	Detached                    // it is not connected
)

// SetDemoted makes ROLE, HELLO and INFO report a replica. Unlike a real replica, the server still accepts writes.
func (s *Server) SetDemoted(demoted bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.replication.demoted = demoted
}

func (r *replication) role() string {
	if r.demoted {
		return "slave"
	}
	return "master"
}

// SetReplicaLink sets the state of the replica, until the next Restart or Promote.
func (s *Server) SetReplicaLink(link ReplicaLink) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.replication.link = link
	s.replication.stalledAt = s.replication.offset
}

// advance counts a change.
func (r *replication) advance() {
	if r.backlog {
		r.offset++
	}
}

func (r *replication) info() string {
	backlog := 0
	if r.backlog {
		backlog = 1
	}
	return fmt.Sprintf("# Replication\r\nrole:%s\r\n%smaster_replid:%s\r\nmaster_replid2:%s\r\n"+
		"master_repl_offset:%d\r\nsecond_repl_offset:%d\r\nrepl_backlog_active:%d\r\n",
		r.role(), r.replicaInfo(), r.id, cmp.Or(r.formerID, strings.Repeat("0", 40)),
		r.offset, cmp.Or(r.forkedAt, -1), backlog)
}

func (r *replication) replicaInfo() string {
	if !r.backlog || r.link == Detached {
		return "connected_slaves:0\r\n"
	}
	acknowledged := r.offset
	if r.link == Stalled {
		acknowledged = r.stalledAt
	}
	return fmt.Sprintf("connected_slaves:1\r\nslave0:ip=replica.invalid,port=6379,state=online,offset=%d,lag=0\r\n",
		acknowledged)
}

// A Snapshot is the data of a server at one instant: a saved file, or the state of a replica that receives nothing
// further. The zero Snapshot is empty.
type Snapshot struct {
	items    []item
	position replication
}

// StartBacklog makes the replication offset count changes from now on, as the first replica of a Redis does.
func (s *Server) StartBacklog() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.replication.backlog = true
}

// Snapshot copies the server's data.
func (s *Server) Snapshot() Snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	snapshot := Snapshot{position: s.replication}
	for _, i := range s.slots {
		snapshot.items = append(snapshot.items, item{place: i.place, value: i.value, ends: i.ends})
	}
	return snapshot
}

// Restart resets all connections, and loses the writes since the snapshot. The server gets a new run ID and start, and a
// replication ID that is unrelated to the old one. It has no backlog.
func (s *Server) Restart(from Snapshot) { s.replace(from, replication{id: rand.Text()}) }

// Promote is Restart for a replica that takes over with the data of the snapshot. INFO then tells how far it had
// followed the former primary. Call StartBacklog before the snapshot, or the offsets prove nothing.
func (s *Server) Promote(replica Snapshot) {
	followed := replica.position
	s.replace(replica, replication{
		id: rand.Text(), offset: followed.offset, backlog: true,
		formerID: followed.id, forkedAt: followed.offset + 1,
	})
}

// replace turns the server into a new process with the data of a snapshot. Injected faults and limits stay.
func (s *Server) replace(data Snapshot, position replication) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.connections {
		c.severed = true
		c.wire.route.change(c.wire.reset)
	}
	clear(s.connections)
	clear(s.scripts)
	s.flush(func(place) bool { return true })
	for _, i := range data.items {
		if i.ends == 0 || i.ends > now() {
			s.set(i.place, i.value, i.ends)
		}
	}
	s.run, s.started, s.restored, s.replication = rand.Text(), time.Now(), len(s.keys), position
	s.changes, s.evicted = 0, 0
}
