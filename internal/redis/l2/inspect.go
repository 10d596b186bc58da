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
// type, and each other reply has its TTL. A key of which any of that is unknown is Unavailable.
func (r *Store) Inspect(ctx context.Context, keys []string, w *send.ItemSize, silent *send.Timeouts) []Reply {
	from := r.Servers.Owners(keys)
	replies := r.FetchWeighed(ctx, keys, from, w, silent)
	for i := range replies {
		if replies[i].State == Negative || replies[i].State == Unavailable {
			from[i] = nil
		}
	}
	r.Lives(ctx, keys, from, replies)
	var places []int // of the keys that exist although MGET has returned nil
	for i, reply := range replies {
		if reply.LifeErr != nil {
			replies[i] = Reply{State: Unavailable, Err: reply.LifeErr}
		} else if reply.State == Missing && reply.Life != 0 {
			places = append(places, i)
		}
	}
	others := lists.Pick(replies, places)
	untyped := r.RefuseOtherTypes(ctx, lists.Pick(keys, places), others)
	for n, i := range places {
		if others[n].State == Refused {
			replies[i].State, replies[i].Err = Refused, others[n].Err
		} else if reply.IsDenied(untyped) { // +type is optional
			replies[i].State, replies[i].Err = Refused, r.WrongType(keys[i], "value of another type")
		} else {
			replies[i] = Reply{State: Unavailable, Err: cmp.Or(untyped, errJustWritten)}
		}
	}
	return replies
}
