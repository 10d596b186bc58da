package tracking

import (
	"fmt"
	"slices"
	"strings"

	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

// A replicaChecker is the Handler of the root package's links to replicas. It is shown the sections "replication" and "stats" of INFO with every round trip,
// before the answer confirms anything. An error is evidence against the link.
type replicaChecker interface {
	CheckReplica(info string) error
}

// roleCommands returns the commands that tell the link what it needs of the server's role, the cheapest first.
//
// HELLO is not among them. A server answers it while a script runs, and sends no pushes then. So its answer confirms nothing.
func (l *link) roleCommands() []string {
	if _, checks := l.tracker.options.Handler.(replicaChecker); checks {
		return []string{"INFO replication stats", "INFO"} // Redis 6.2 takes one section at most
	}
	if l.tracker.options.Position != nil {
		return []string{"INFO replication"}
	}
	return []string{"ROLE", "INFO replication"}
}

// role asks for the role, which must be the one that the server is to have.
func (l *link) role() question {
	commands := l.roleCommands()
	command := strings.Fields(commands[l.refusedRoles])
	step := command[0]
	q := question{step: step, command: command, judge: func(value any, err error) error {
		switch {
		case reply.IsDenied(err) && slices.Contains(commands, "ROLE"):
			return l.noTracking(step, err, "grant the user +role or +info")
		case reply.IsDenied(err):
			return l.noTracking(step, err, "grant the user +info")
		case reply.IsRefusal(err):
			return l.noTracking(step, err, "connect to the server itself: its role must be known")
		case err != nil:
			return err
		}
		return l.judgeRole(step, value)
	}}
	if l.refusedRoles+1 < len(commands) {
		q.fallback = func() question {
			l.refusedRoles++
			return l.role()
		}
	}
	return q
}

// judgeRole reads a reply of ROLE or INFO. It notes the position that INFO holds besides the role.
func (l *link) judgeRole(step string, value any) error {
	const advice = "connect to the server itself: its role must be known"
	options, role := &l.tracker.options, reply.ParseRole(value)
	if options.Position != nil {
		r, ok := reply.ParseReplication(value)
		if !ok || r.History == "" {
			return l.noTracking(step, fmt.Errorf("reply of INFO does not say the role, master_replid or the offset: %s", brief(value)), advice)
		}
		l.position = Position{History: r.History, Offset: r.Offset, Source: r.Source}
	}
	switch {
	case role == "":
		return l.noTracking(step, fmt.Errorf("the reply is not a role: %s", brief(value)), advice)
	case options.Replica && role != reply.Replica:
		return l.trouble(step, reply.RoleError{Role: role}, "connect to a replica")
	case !options.Replica && role != reply.Primary:
		return l.failed(step, ErrNotPrimary, reply.RoleError{Role: role}, "connect to the primary")
	}
	if checker, checks := options.Handler.(replicaChecker); checks {
		info, _ := value.(string)
		if err := checker.CheckReplica(info); err != nil {
			return l.trouble(conn.StepDoubt, err, "")
		}
	}
	return nil
}
