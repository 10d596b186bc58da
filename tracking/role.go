package tracking

import (
	"slices"
	"strings"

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
	q := question{step: step, command: command, judge: func(reply any, err error) error {
		if words, refused := refusal(err); refused && !noAnswer(err) {
			if !strings.HasPrefix(words, "NOPERM ") {
				return l.noTracking(step, err, "connect to the server itself: its role must be known")
			}
			if slices.Contains(commands, "ROLE") {
				return l.noTracking(step, err, "grant the user +role or +info")
			}
			return l.noTracking(step, err, "grant the user +info")
		}
		if err != nil {
			return err
		}
		return l.judgeRole(step, reply)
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
func (l *link) judgeRole(step string, value any) (err error) {
	options := &l.tracker.options
	var role string
	if options.Position != nil {
		role, l.position, err = parseReplication(value)
	} else {
		role, err = parseRole(value)
	}
	switch {
	case err != nil:
		return l.noTracking(step, err, "connect to the server itself: its role must be known")
	case options.Replica && role != replicaRole:
		return l.trouble(step, reply.RoleError{Role: reply.Role(role)}, "connect to a replica")
	case !options.Replica && role != primaryRole:
		return l.failed(step, ErrNotPrimary, reply.RoleError{Role: reply.Role(role)}, "connect to the primary")
	}
	if checker, checks := options.Handler.(replicaChecker); checks {
		info, _ := value.(string)
		if err := checker.CheckReplica(info); err != nil {
			return l.trouble("doubt", err, "")
		}
	}
	return nil
}
