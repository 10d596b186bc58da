package conn

import (
	"context"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/connector"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

type fromPrimaryKey struct{}

// FromPrimary returns a context for reads whose replies count only if the server reports, in the same round trip, that
// it is a primary. A cluster client, and a Pinned with Options.Replica, skip that check.
func FromPrimary(ctx context.Context) context.Context {
	return context.WithValue(ctx, fromPrimaryKey{}, true)
}

// IsFromPrimary reports whether ctx comes from FromPrimary.
func IsFromPrimary(ctx context.Context) bool { return ctx.Value(fromPrimaryKey{}) != nil }

// needsRoleCheck reports whether to send ROLE with the commands: because ctx comes from FromPrimary, or because they
// can be retried and no live tracking connection is checking the role. With Options.Replica, the caller checks the
// role. A cluster client never needs the check, because any node might answer ROLE, and a cluster's replica redirects
// reads anyway. Other reads can fill L1 from a demoted primary until the tracking connection notices the new role.
func (c *Client) needsRoleCheck(ctx context.Context, conns *connSet, commands []rueidis.Completed) bool {
	p := c.pinned
	if conns.cluster || p.options.Replica {
		return false
	}
	roleUnknown := p.hasAddress() && !p.live.Load()
	return IsFromPrimary(ctx) || roleUnknown && c.retryable(commands)
}

// AvoidsRole reports whether a server at this address has refused ROLE, or may drop other replies because of it.
func (p *Pinned) AvoidsRole() bool { return p.avoidsRole.Load() }

func (p *Pinned) avoidUnsafeRole(server dial.ID) {
	if server.RoleUnsafe {
		p.avoidsRole.Store(true)
	}
	p.identified.Store(true)
}

// sendWithRoleCheck sends ROLE, or HELLO where ROLE may be denied or unsafe, and then copies of the commands. A demoted
// server still answers reads, with outdated data. Its replies are dropped, so that the commands can be retried.
func (p *Pinned) sendWithRoleCheck(
	ctx context.Context, conns *connSet, commands []rueidis.Completed,
) []rueidis.RedisResult {
	mayBeUnsafe := !p.identified.Load() && !p.options.Redis.AlwaysRESP2 // a RESP2 proxy may not survive HELLO
	b, avoidsRole := conns.redis.B(), mayBeUnsafe || p.avoidsRole.Load()
	all := make([]rueidis.Completed, 1, 1+len(commands))
	if avoidsRole {
		all[0] = b.Hello().Build()
	} else {
		all[0] = b.Role().Build()
	}
	const kept = connector.Blocking | connector.UnblockOnCancel | connector.ReadOnly
	for _, command := range commands {
		all = append(all, connector.Rebuild(b, command.Commands(), connector.FlagsOf(command)&kept))
	}
	replies := conns.redis.DoMulti(ctx, all...)
	if reply.IsError(replies[0].Error()) && !avoidsRole {
		p.avoidsRole.Store(true)
		replies[0] = conns.redis.Do(ctx, b.Hello().Build())
	}
	if roleIn(replies[0]).NotPrimary() { // a server that reports no role counts as a primary
		p.onReadOnly(conns, ErrNotPrimary)
		return connector.FailAll(&dial.Error{Cause: ErrNotPrimary}, len(commands))
	}
	return replies[1:]
}

// roleIn returns the role in a reply of ROLE or HELLO. It does not convert a primary's reply of ROLE, which would
// allocate for each of its fields and replicas.
func roleIn(result rueidis.RedisResult) reply.Role {
	if message, _ := result.ToMessage(); message.IsArray() {
		if fields, _ := message.ToArray(); len(fields) > 0 {
			if name, _ := fields[0].ToString(); reply.Role(name) == reply.Primary {
				return reply.Primary
			}
		}
	}
	decoded, _ := result.ToAny()
	return reply.ParseRole(decoded)
}
