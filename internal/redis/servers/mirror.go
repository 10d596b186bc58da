package servers

import (
	"errors"
	"fmt"
	"strconv"
	"sync"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/resp"
)

// A replica announces only what it executes. It pushes nothing for a write that it refuses, or for the deletion of a key that it does not have. So a replica
// is used only while its INFO shows that it mirrors the primary. The link has every answer checked, before that answer confirms anything.

// mirrors is what the replicas of one primary have shown. It outlives their links.
type mirrors struct {
	mu      sync.Mutex
	evicted map[string]evictions // by address
	flaw    error                // of the replica that was checked last
}

// evictions is the lowest evicted_keys of a replica within one history. A server is no primary within a history that it replicates.
type evictions struct {
	history string
	count   int64
}

// CheckReplica returns an error, with which the link is given up, unless a reply of INFO shows that the replica mirrors its primary.
func (h *replicaHandler) CheckReplica(info string) error {
	m := &h.Primary.mirrors
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.flaw = m.check(h.Node.Address, info); m.flaw != nil {
		m.flaw = fmt.Errorf("the replica %s may differ from its primary: %w", h.Node.Address, m.flaw)
	}
	return m.flaw
}

func (m *mirrors) check(address, info string) error {
	const resync = "restart it without its data"
	field := func(name string) string { return resp.InfoField(info, name) }
	count, _ := strconv.ParseInt(field("evicted_keys"), 10, 64)
	now := evictions{field("master_replid"), count}
	if least := m.evicted[address]; least.history != now.history || count < least.count {
		lists.Put(&m.evicted, address, now)
	}
	hadReplicas := field("sync_full") != "0" || field("sync_partial_ok") != "0" // it may have evicted as a primary
	switch {
	case field("slave_read_only") != "1":
		return errors.New("it accepts writes: set replica-read-only yes, and " + resync)
	case count > m.evicted[address].count, count > 0 && !hadReplicas: // named first, because a full replica also refuses writes
		return errors.New("it has evicted keys (evicted_keys): set replica-ignore-maxmemory yes, and " + resync)
	case field("unexpected_error_replies") != "0":
		return errors.New("it has refused a command of its primary (unexpected_error_replies): correct what its log names, and " + resync)
	}
	return nil
}

// Shunned says why a primary is used in place of a replica that may differ from it. It is "" once a replica has passed the check.
func (s *Server) Shunned() string {
	s.mirrors.mu.Lock()
	defer s.mirrors.mu.Unlock()
	if s.mirrors.flaw == nil || len(s.replicas.get()) == 0 {
		return ""
	}
	return s.mirrors.flaw.Error()
}
