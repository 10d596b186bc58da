package send

import (
	"context"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/lua"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// RecheckRefusals tests whether the server still refuses operations, if no request has done so lately. Without it, a
// node that reports itself as not ready would get no traffic, and never learn that the refusal has ended.
//
// A test that fails for a state of the server, such as OOM, prolongs the refusal. A test that the ACL denies does not,
// so that a command that the program no longer sends cannot keep the node unready.
func (c *Client) RecheckRefusals(ctx context.Context) {
	if !c.Refusals.exist() {
		return
	}
	for _, a := range c.Refusals.takeDue(ctx) {
		err := c.RoundTrip(ctx, "PROBE", 1, func(ctx context.Context) error {
			return probe(ctx, c.Redis, a.operation, c.AbsentKey(a.key))
		})
		if reply.IsNetworkError(err) {
			return
		}
		if IsUnsupported(err) {
			continue
		}
		if reasonOf(err) != a.kind.reason {
			c.Refusals.endAttempted(ctx, a)
		}
		c.Refusals.Record(ctx, a.operation, a.key, err)
	}
}

// An attempt is a test, now due, of whether the server still refuses an operation.
type attempt struct {
	kind      refusalKind
	operation Operation
	key       string
}

// takeDue returns the refused operations that are due for a test, and schedules their next test. It also forgets
// refusals whose last error is older than refusalExpiry.
func (r *Refusals) takeDue(ctx context.Context) (due []attempt) {
	now := time.Now()
	r.end(ctx, func(kind refusalKind, found *refusal) Operation {
		if now.Sub(found.last) > refusalExpiry {
			return found.operations
		}
		if !now.Before(found.nextAttempt) {
			found.postpone(now)
			for _, operation := range [...]Operation{Reads, Writes, Deletions, Scripts} {
				if found.operations&operation != 0 {
					due = append(due, attempt{kind, operation, found.key})
				}
			}
		}
		return 0
	})
	return due
}

// endAttempted ends the refusal that an attempt has tested, for that operation. The test has succeeded, or has failed
// for another reason.
func (r *Refusals) endAttempted(ctx context.Context, a attempt) {
	r.end(ctx, func(kind refusalKind, _ *refusal) Operation {
		if kind == a.kind {
			return a.operation
		}
		return 0
	})
}

var replaceScript = lua.NewScript(lua.Replace)

// probe tests whether the server accepts an operation, by sending its commands for a key that does not exist. Redis
// refuses them like real requests, but they change nothing and cause no push.
func probe(ctx context.Context, redis rueidis.Client, operation Operation, absent string) error {
	switch operation {
	case Reads:
		results := redis.DoMulti(ctx, redis.B().Get().Key(absent).Build(), redis.B().Pttl().Key(absent).Build())
		return reply.FirstError(results[0].Error(), results[1].Error())
	case Deletions:
		return redis.Do(ctx, redis.B().Del().Key(absent).Build()).Error()
	case Scripts:
		return replaceScript.Exec(ctx, redis, []string{absent}, []string{"", "", "0"}).Error()
	default:
		return redis.Do(ctx, redis.B().Set().Key(absent).Value("").Xx().Px(time.Millisecond).Build()).Error()
	}
}
