package l2

import (
	"cmp"
	"context"
	"errors"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/send"
)

var errJustWritten = errors.New("the key was written while it was read")

// Inspect reads keys from their primaries for a reader that must not guess. Missing means that the key does not exist, whatever its
// type, and each other reply has its TTL. A key whose existence or TTL is unknown is Unavailable.
func (r *Store) Inspect(ctx context.Context, keys []string, size *send.ItemSize, timeouts *send.Timeouts) []Reply {
	from := r.Servers.Owners(keys)
	replies := r.FetchManyFrom(ctx, keys, from, size, timeouts)
	for i := range replies {
		if replies[i].State == Negative || replies[i].State == Unavailable {
			from[i] = nil
		}
	}
	r.FetchTTLs(ctx, keys, from, replies)
	var indexes []int // of the keys that exist although MGET has returned nil
	for i, reply := range replies {
		if reply.TTLErr != nil {
			replies[i] = Reply{State: Unavailable, Err: reply.TTLErr}
		} else if reply.State == Missing && reply.TTL != 0 {
			indexes = append(indexes, i)
		}
	}
	others := lists.Pick(replies, indexes)
	typeErr := r.RefuseOtherTypes(ctx, lists.Pick(keys, indexes), others)
	for n, i := range indexes {
		if others[n].State == Refused {
			replies[i].State, replies[i].Err = Refused, others[n].Err
		} else if reply.IsDenied(typeErr) { // +type is optional
			replies[i].State, replies[i].Err = Refused, r.WrongType(keys[i], "value of another type")
		} else {
			replies[i] = Reply{State: Unavailable, Err: cmp.Or(typeErr, errJustWritten)}
		}
	}
	return replies
}
