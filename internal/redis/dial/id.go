package dial

import "fmt"

// An ID identifies the server of a connection.
type ID struct {
	Run      string // the run ID, which is unique to one server process; "" if this user cannot read it
	Replica  bool   // the server reports that it is not a primary
	Sentinel bool

	RoleUnsafe bool // ROLE can make this server drop replies: see reply.RoleDropsOutput
}

// Same reports whether two connections are known to have reached the same server.
func (id ID) Same(other ID) bool { return id.Run != "" && id.Run == other.Run }

func (id ID) String() string {
	role := "primary"
	if id.Replica {
		role = "replica"
	}
	if id.Run == "" {
		return role + " without a run ID"
	}
	return fmt.Sprintf("%s %.8s", role, id.Run)
}
