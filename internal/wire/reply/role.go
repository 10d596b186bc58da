package reply

import (
	"fmt"
	"net"
	"strconv"
	"strings"
)

// Info is the reply of INFO.
type Info string

// Field returns the value of a field, or "" if there is none.
func (i Info) Field(name string) string {
	// RESP3 prefixes a verbatim string with its format, "txt:".
	for line := range strings.Lines(strings.TrimPrefix(string(i), "txt:")) {
		if value, ok := strings.CutPrefix(line, name); ok && strings.HasPrefix(value, ":") {
			return strings.TrimSpace(value[1:])
		}
	}
	return ""
}

// Int returns the value of a numeric field, or 0.
func (i Info) Int(name string) int64 {
	n, _ := strconv.ParseInt(i.Field(name), 10, 64)
	return n
}

// A Role is a server's role, in the words of the command ROLE. It is empty if the server has not named one.
type Role string

// The roles.
const (
	Primary  Role = "master"
	Replica  Role = "slave"
	Sentinel Role = "sentinel"
)

// NotPrimary reports whether the server has named a role other than Primary.
func (r Role) NotPrimary() bool { return r != "" && r != Primary }

// A RoleError reports that a server does not have the expected role.
type RoleError struct{ Role Role }

func (e RoleError) Error() string { return fmt.Sprintf("the server's role is %q", e.Role) }

// ParseRole returns the role in a reply of ROLE, HELLO or INFO, as rueidis or go-redis decodes it.
func ParseRole(reply any) Role {
	var role string
	switch reply := reply.(type) {
	case string:
		role = Info(reply).Field("role")
	case map[string]any:
		role, _ = reply["role"].(string)
		if reply["mode"] == string(Sentinel) {
			return Sentinel
		}
	case []any:
		if len(reply) > 0 {
			role, _ = reply[0].(string)
		}
		if role == "server" { // HELLO in RESP2 lists names and values
			fields := make(map[string]any)
			for i := 0; i+1 < len(reply); i += 2 {
				fields[fmt.Sprint(reply[i])] = reply[i+1]
			}
			return ParseRole(fields)
		}
	}
	if role == "replica" { // HELLO says "replica" where ROLE says "slave"
		return Replica
	}
	return Role(role)
}

// RoleDropsOutput reports whether ROLE can make the server drop pending replies and pushes, as Valkey 9 does with I/O
// threads (fact 16 of docs/design/coherence.md). I/O threads can be enabled at any time, so only the product and
// version decide.
func RoleDropsOutput(product, version string) bool { return MayBeValkey(product, version, 9, 0) }

// Replication is a server's place in the replication stream.
type Replication struct {
	Role    Role
	History string // the replication ID; ROLE does not name it
	Source  string // host:port of a replica's primary
	Offset  int64  // what the server has applied; -1 for a replica that is not connected to its primary
}

// ParseReplication reads the reply of INFO replication, or a replica's reply of ROLE. ok is false if the role or the
// offset is missing.
func ParseReplication(reply any) (r Replication, ok bool) {
	r.Role = ParseRole(reply)
	if fields, _ := reply.([]any); r.Role == Replica && len(fields) == 5 {
		r.Source = net.JoinHostPort(fmt.Sprint(fields[1]), fmt.Sprint(fields[2]))
		r.Offset, ok = fields[4].(int64)
		return r, ok
	}
	text, _ := reply.(string)
	info, offset := Info(text), "master_repl_offset"
	r.History = info.Field("master_replid")
	if r.Role == Replica {
		r.Source, offset = net.JoinHostPort(info.Field("master_host"), info.Field("master_port")), "slave_repl_offset"
	}
	var err error
	r.Offset, err = strconv.ParseInt(info.Field(offset), 10, 64)
	if r.Role == Replica && info.Field("master_link_status") != "up" {
		r.Offset = -1
	}
	return r, r.Role != "" && err == nil
}
