package dial

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/internal/wire/secret"
)

// An ID identifies the server of a connection.
type ID struct {
	Run      string // the run ID, which is unique to one server process; "" if this user cannot read it
	Started  uint32 // the second in which that process started, by its own clock; 0 if unknown
	Replica  bool   // the server reports that it is not a primary
	Sentinel bool

	// StartedBy is the end of the second Started, by this node's clock, or zero if that is unknown. It differs a little
	// between the connections to one server.
	StartedBy time.Time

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

// Identify opens a connection, identifies the server, and closes the connection.
func Identify(ctx context.Context, option rueidis.ClientOption) (ID, error) {
	option = ShareCredentials(option, Renewal{})
	c, err := ConnectAndIdentify(ctx, &option)
	if c == nil {
		return ID{}, err
	}
	defer c.Close()
	return c.Server, err
}

// ReportRunID returns an option that asks the server of each new connection for its run ID. reached receives the run
// ID, or "" if it is unknown, before the connection is used.
func ReportRunID(redis rueidis.ClientOption, reached func(run string)) rueidis.ClientOption {
	return Identifying(ShareCredentials(redis, Renewal{}), func(c *Conn, err error) {
		if err != nil {
			reached("")
		} else {
			reached(c.Server.Run)
		}
	})
}

// Identifying returns an option that dials only the first address. It passes each connection and its ID to reached.
func Identifying(redis rueidis.ClientOption, reached func(*Conn, error)) rueidis.ClientOption {
	return Wrap(redis, func(ctx context.Context, _ rueidis.ClientOption) (net.Conn, error) {
		c, err := ConnectAndIdentify(ctx, &redis)
		if c != nil && err != nil && !IsRefusal(err) {
			_ = c.Close()
			c = nil // late replies to the failed identification would be matched to later commands
		}
		reached(c, err)
		if c == nil {
			return nil, err
		}
		return c, nil // after a refusal, the tracker's own handshake reports the same error
	})
}

// errCredentials means that the server was not identified, because AuthCredentialsFn failed.
var errCredentials = errors.New("no credentials")

// ConnectAndIdentify dials as rueidis would, and identifies the server unless AlwaysRESP2 is set. If only the
// identification fails, it returns both the connection and the error. The option must come from ShareCredentials.
func ConnectAndIdentify(ctx context.Context, option *rueidis.ClientOption) (*Conn, error) {
	raw, err := Connect(ctx, *option)
	if err != nil {
		return nil, err
	}
	c := &Conn{Conn: raw}
	username, password := option.Username, option.Password
	if s := sessionOf(raw.RemoteAddr()); s != nil {
		if s.err != nil {
			return c, errors.Join(errCredentials, s.err)
		}
		username, password = s.first.Username, s.first.Password
	}
	if !option.AlwaysRESP2 { // a RESP2 proxy may close the connection on an unknown command
		c.Server, err = Ask(ctx, raw, username, password)
	}
	return c, err
}

// IsRefusal reports whether ConnectAndIdentify failed with an error reply or for lack of credentials, and not with a
// network error. The connection then has no outstanding reply, and can be used unless the server has closed it.
func IsRefusal(err error) bool {
	_, isReply := secret.AsType[reply.HandshakeError](err)
	return isReply || errors.Is(err, errCredentials)
}
