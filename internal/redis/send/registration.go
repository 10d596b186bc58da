package send

import (
	"context"

	"github.com/redis/rueidis"
)

// A Registration says which of its keys a read adds to Redis's tracking table, under per-key tracking. Redis removes an
// entry only when its key changes, so the entry of a missing key may use memory forever.
type Registration uint8

// The values of Registration. With ExistingKeys and AllKeys, a reader that finds a registered key missing must write
// the key or call l2.Registrations.End. Otherwise the key stays in Redis's tracking table.
const (
	NoKeys       Registration = iota // the default: the read uses a data connection, and L1 must not cache the reply
	ExistingKeys                     // a first round trip, on a data connection, finds the missing keys to leave out
	AllKeys                          // for a reader that is going to write each missing key, as a lease does
)

type registrationKey struct{}

// Registering returns a context that tells Fetch, Values and the reads of ValueReader which keys to add to Redis's
// tracking table, under per-key tracking.
func Registering(ctx context.Context, keys Registration) context.Context {
	if keys == NoKeys {
		return ctx
	}
	return context.WithValue(ctx, registrationKey{}, keys)
}

func registrationOf(ctx context.Context) Registration {
	keys, _ := ctx.Value(registrationKey{}).(Registration)
	return keys
}

// MayRegister reports whether a read with the context may add keys to Redis's tracking table. A reply from a data
// connection does not rule that out: the tracking connection may have sent the same read, and answered late.
func MayRegister(ctx context.Context) bool { return registrationOf(ctx) != NoKeys }

// mustFindAbsent reports whether a read must keep missing keys out of Redis's tracking table, and so must call
// findAbsent first.
func (c *Client) mustFindAbsent(ctx context.Context) bool {
	return c.registrar != nil && registrationOf(ctx) == ExistingKeys
}

// AbsentKey is the reply of PTTL for a key that does not exist.
const AbsentKey = -2

// findAbsent sends PTTL on a data connection, which registers nothing, and marks the missing keys as Unregistered. It
// ignores the error of a single key, which the following read reports.
func (c *Client) findAbsent(ctx context.Context, keys []string) ([]Value, error) {
	pttl := func(redis rueidis.Client, i int) rueidis.Completed { return redis.B().Pttl().Key(keys[i]).Build() }
	results, direct, err := c.pipeline(ctx, c.Redis, "PIPELINE PTTL", c.buildAll(len(keys), pttl), false, pttl)
	if err != nil {
		return nil, err
	}
	values := make([]Value, len(keys))
	for i, result := range results {
		left, _ := result.AsInt64()
		values[i] = Value{Direct: direct[i], Unregistered: left == AbsentKey}
	}
	return values, nil
}
