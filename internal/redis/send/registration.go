package send

import (
	"context"

	"github.com/redis/rueidis"
)

// A Registration says which keys a read registers under per-key tracking.
// Redis ends a registration only when its key changes, so that of an absent key may last forever.
type Registration uint8

// The registrations. After the last two, the reader must end the registration of a key that it finds absent.
const (
	NoKeys       Registration = iota // the default: the read uses a data connection, and L1 must not keep the reply
	ExistingKeys                     // a first round trip, on a data connection, leaves out the absent keys
	AllKeys                          // for a reader that is going to write each absent key
)

type registrationKey struct{}

// Registering returns a context for Fetch, Values and the reads of ValueReader.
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

// MayRegister reports whether a read with the context may register keys. A reply from a data connection does not rule
// that out: the tracking connection may have sent the same read, and answered late.
func MayRegister(ctx context.Context) bool { return registrationOf(ctx) != NoKeys }

// mustFindAbsent reports whether a read must call findAbsent first.
func (c *Client) mustFindAbsent(ctx context.Context) bool {
	return c.registrar != nil && registrationOf(ctx) == ExistingKeys
}

// AbsentKey is the reply of PTTL for a key that does not exist.
const AbsentKey = -2

// findAbsent finds the absent keys without registering any. It leaves the error of a single key to that key's read.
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
