package tracking

import (
	"fmt"
	"slices"
	"strings"

	"github.com/go-nearcache/nearcache/internal/wire/dial"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// A replicaChecker is nearcache's Handler for a replica. CheckReplica receives the INFO sections "replication" and
// "stats" with every check of the role, before the watermark advances. An error drops the connection.
type replicaChecker interface {
	CheckReplica(info string) error
}

// roleCommands returns the commands that can report the role and any other required fields, in order of preference. On
// Valkey 9 with I/O threads, ROLE can make the server drop pending replies and pushes, so it is avoided there.
func (tc *trackingConn) roleCommands() []string {
	if _, checks := tc.tracker.options.Handler.(replicaChecker); checks {
		return []string{"INFO replication stats", "INFO"} // Redis 6.2 accepts at most one section
	}
	if tc.tracker.options.Position != nil {
		return []string{"INFO replication"}
	}
	switch {
	case !reply.RoleDropsOutput(tc.server.Product, tc.server.Version):
		return []string{"ROLE", "INFO replication", helloForRole}
	case tc.conn.readsKeys: // never ROLE: after a dropped reply, a read would receive the value of another key
		return []string{"INFO replication", helloForRole}
	default: // ROLE is a safe last resort: its own reply is dropped too, so the watermark does not advance
		return []string{"INFO replication", helloForRole, "ROLE"}
	}
}

// helloForRole reports the role to a user who may run neither ROLE nor INFO. PING follows it in the same round trip,
// because a busy server refuses PING. With HELLO alone:
//
//  1. A long script starts. The server holds back its pushes, but still answers HELLO.
//  2. Two heartbeats succeed, and the watermark passes a write whose push has not been sent.
const helloForRole = "HELLO 3"

// roleRequest checks that the server has the expected role.
func (tc *trackingConn) roleRequest() request {
	commands := tc.roleCommands()
	command := strings.Fields(commands[tc.refusedRoles])
	step := command[0]
	req := request{step: step, command: command, check: func(value any, err error) error {
		switch {
		case reply.IsDenied(err) && slices.Contains(commands, "ROLE"):
			return tc.noTracking(step, err, "grant the user +role, +info or +ping")
		case reply.IsDenied(err) && slices.Contains(commands, helloForRole):
			return tc.noTracking(step, err, "grant the user +info or +ping: ROLE can corrupt replies on Valkey 9")
		case reply.IsDenied(err):
			return tc.noTracking(step, err, "grant the user +info")
		case reply.IsRefusal(err):
			return tc.noTracking(step, err, "connect to the server itself: its role must be known")
		case err != nil:
			return err
		}
		return tc.checkRole(step, value)
	}}
	if commands[tc.refusedRoles] == helloForRole {
		req.then = "PING"
	}
	req.fallback = func(refusal error) (request, bool) {
		for next := tc.refusedRoles + 1; next < len(commands); next++ {
			if commands[next] == helloForRole && !reply.IsDenied(refusal) {
				continue // a proxy that lacks INFO may answer HELLO and PING by itself
			}
			tc.refusedRoles = next
			return tc.roleRequest(), true
		}
		return request{}, false
	}
	return req
}

// checkRole checks a reply of ROLE, INFO or HELLO. It also records the position from INFO.
func (tc *trackingConn) checkRole(step string, value any) error {
	const advice = "connect to the server itself: its role must be known"
	options, role := &tc.tracker.options, reply.ParseRole(value)
	if options.Position != nil {
		r, ok := reply.ParseReplication(value)
		if !ok || r.History == "" {
			return tc.noTracking(step,
				fmt.Errorf("reply of INFO does not say the role, master_replid or the offset: %s", excerpt(value)),
				advice)
		}
		tc.position = Position{History: r.History, Offset: r.Offset, Source: r.Source}
	}
	switch {
	case role == "":
		return tc.noTracking(step, fmt.Errorf("the reply is not a role: %s", excerpt(value)), advice)
	case options.Replica && role != reply.Replica:
		return tc.transient(step, reply.RoleError{Role: role}, "connect to a replica")
	case !options.Replica && role != reply.Primary:
		return tc.newError(step, ErrNotPrimary, reply.RoleError{Role: role}, "connect to the primary")
	}
	if checker, checks := options.Handler.(replicaChecker); checks {
		info, _ := value.(string)
		if err := checker.CheckReplica(info); err != nil {
			return tc.transient(dial.StepDoubt, err, "")
		}
	}
	return nil
}
