package tracking

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// positions keeps what Options.Position is told.
type positions struct {
	mu   sync.Mutex
	last Position
	asOf time.Time
}

func (p *positions) note(asOf time.Time, at Position) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.asOf, p.last = asOf, at
}

func (p *positions) get() (time.Time, Position) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.asOf, p.last
}

// Once a replica's link has delivered up to where its primary was, its handler has been told of every write that the primary had acknowledged.
func TestPositions(t *testing.T) {
	t.Parallel()
	primary := redistest.Start(t, redistest.Config{})
	replica := redistest.StartReplica(t, primary, redistest.Config{})
	ofPrimary, ofReplica := new(positions), new(positions)
	handler := newRecorder(t)
	options := func(s *redistest.Server, r *recorder, p *positions) Options {
		return Options{Redis: s.ClientOption(), Prefixes: []string{"k:"}, Handler: r, Position: p.note, Deadline: patience}
	}
	mine := open(t, options(primary, newRecorder(t), ofPrimary))
	follower := options(replica, handler, ofReplica)
	follower.Replica = true
	theirs := open(t, follower)
	for i := range 200 {
		primary.Do(t, "SET", fmt.Sprint("k:", i), "v")
		acknowledged := time.Now()
		fence(t, mine)
		asOf, at := ofPrimary.get()
		if asOf.Before(acknowledged) {
			t.Fatalf("a fence confirmed %v, and the write was acknowledged at %v", asOf, acknowledged)
		}
		for {
			fence(t, theirs)
			if _, now := ofReplica.get(); now.History == at.History && now.Offset >= at.Offset {
				break
			}
		}
		if handler.count("invalidate") != i+1 {
			t.Fatalf("of %d writes the handler was told of %d", i+1, handler.count("invalidate"))
		}
	}
}

// Valkey with I/O threads may answer one more command before it pushes a write that INFO has counted. Here every
// reply counts a new write.
func TestReplicaPositionAwaitsLatePushes(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f, r := newFakeServer(t), newRecorder(t)
		var executed, delivered atomic.Int64
		f.answer = func(c *fakeConnection, command []string) (string, bool) {
			if command[0] != "INFO" {
				return "", false
			}
			offset := executed.Add(1)
			if offset > 2 {
				c.send(pushOf(fmt.Sprint("k:", offset-2)))
			}
			info := fmt.Sprintf("role:slave\r\nmaster_link_status:up\r\nmaster_replid:a\r\nslave_repl_offset:%d\r\n", offset)
			return fmt.Sprintf("$%d\r\n%s\r\n", len(info), info), true
		}
		o := timed(f, r)
		o.Replica = true
		o.Position = func(_ time.Time, at Position) {
			delivered.Store(at.Offset)
			if pushed := int64(r.count("invalidate")); at.Offset > pushed {
				t.Errorf("position %d after %d pushes", at.Offset, pushed)
			}
		}
		tracker := open(t, o)
		for range 3 {
			before := executed.Load()
			fence(t, tracker)
			if got := delivered.Load(); got <= before {
				t.Errorf("after a fence, position %d is from before the call", got)
			}
		}
	})
}

func TestReplicaIsNoPrimary(t *testing.T) {
	t.Parallel()
	primary := redistest.Start(t, redistest.Config{})
	replica := redistest.StartReplica(t, primary, redistest.Config{})
	options := Options{Redis: primary.ClientOption(), Prefixes: []string{"k:"}, Handler: newRecorder(t), Replica: true, Deadline: patience}
	if _, err := Open(t.Context(), options); !errors.Is(err, ErrLinkDown) || !strings.Contains(err.Error(), "connect to a replica") {
		t.Errorf("a primary for a replica: %v", err)
	}
	options.Redis, options.Replica, options.Position = replica.ClientOption(), false, new(positions).note
	if _, err := Open(t.Context(), options); !errors.Is(err, ErrNotPrimary) {
		t.Errorf("a replica for a primary: %v", err)
	}
	replica.Do(t, "ACL", "SETUSER", "default", "-info")
	options.Replica = true
	if _, err := Open(t.Context(), options); !errors.Is(err, ErrNoTracking) || !strings.Contains(err.Error(), "+info") {
		t.Errorf("without the right to INFO: %v", err)
	}
	options.Position = nil
	recorder := newRecorder(t)
	options.Handler = recorder
	tracker := open(t, options)
	fence(t, tracker)
	options.Topology = func(Topology) {}
	if _, err := Open(t.Context(), options); err == nil || !strings.Contains(err.Error(), "Options.Replica") {
		t.Errorf("with Topology: %v", err)
	}
}

func TestReplicationReplies(t *testing.T) {
	t.Parallel()
	parseReplication := func(value any) (string, Position, error) {
		return roleOf(value, Options{Position: func(time.Time, Position) {}})
	}
	role, position, err := parseReplication("# Replication\r\nrole:slave\r\nmaster_host:h\r\nmaster_port:1\r\nmaster_link_status:up\r\nmaster_replid:abc\r\nmaster_repl_offset:9\r\nslave_repl_offset:7\r\n")
	if err != nil || role != "slave" || position != (Position{History: "abc", Offset: 7, Source: "h:1"}) {
		t.Errorf("%q at %+v, %v", role, position, err)
	}
	_, position, err = parseReplication("role:slave\r\nmaster_host:h\r\nmaster_port:1\r\nmaster_link_status:down\r\nmaster_replid:abc\r\nslave_repl_offset:7\r\n")
	if err != nil || position.Offset != -1 {
		t.Errorf("cut off, at %+v, %v", position, err)
	}
	role, position, err = parseReplication("role:master\r\nmaster_replid:abc\r\nmaster_repl_offset:9\r\n")
	if err != nil || role != "master" || position != (Position{History: "abc", Offset: 9}) {
		t.Errorf("%q at %+v, %v", role, position, err)
	}
	for _, wrong := range []any{
		nil, int64(1), "", "role:master\r\n", "role:master\r\nmaster_replid:abc\r\n", "role:slave\r\nmaster_replid:abc\r\nmaster_repl_offset:9\r\n",
		"role:master\r\nmaster_replid:abc\r\nmaster_repl_offset:many\r\n", "master_replid:abc\r\nmaster_repl_offset:9\r\n",
	} {
		if role, position, err := parseReplication(wrong); err == nil {
			t.Errorf("%q is %q at %+v", wrong, role, position)
		}
	}
}
