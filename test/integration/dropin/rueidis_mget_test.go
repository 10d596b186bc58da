package dropin_test

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/dropin"
	"github.com/go-nearcache/nearcache/internal/dropin/rueidisclient"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// MGETs overlap, so none of their replies is known to be the key's latest. The test delivers the replies itself, because
// the test servers lack JSON.
func TestOnlyTheConfirmedReplyHitsAfterAnMGet(t *testing.T) {
	t.Parallel()
	const key = Prefix + "k"
	get, length := []string{"GET", key}, []string{"STRLEN", key}
	path, otherPath := []string{"JSON.GET", key, "$.a"}, []string{"JSON.GET", key, "$.b"}
	for name, c := range map[string]struct {
		each, alsoCached, read []string
		absent, hits           bool
	}{
		"GET":                      {each: get, read: get, hits: true},
		"GET beside another reply": {each: get, alsoCached: length, read: get, hits: true},
		"JSON.GET":                 {each: path, read: path, hits: true},
		"another reply":            {each: get, alsoCached: length, read: length},
		"another path":             {each: path, alsoCached: otherPath, read: otherPath},
		"TTL":                      {each: get, read: []string{"TTL", key}},
		"nil, as for another type": {each: get, read: get, absent: true},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server, pttl := StartMemory(t), int64(-2)
			if !c.absent {
				server.Do(t, "SET", key, "v")
				pttl = -1
			}
			near, client := Wrapped(t, OptionsFor(server))
			result := client.Do(t.Context(), client.B().Get().Key(key).Build())
			Check(t, result.NonRedisError())
			value, _ := result.ToMessage()
			replies := client.(*rueidisclient.Client).Replies()
			deliver := func(m *dropin.Miss) {
				m.PTTL = pttl
				replies.Deliver(m, &dropin.Reply{Message: &value, Shard: m.Server.Shard}, replies.Stamp())
				replies.End(m)
			}
			hits := func() bool {
				q := replies.Query(t.Context(), -1)
				reply, err := replies.Lookup(t.Context(), c.read, 1, time.Hour, &q)
				Check(t, err)
				return reply != nil
			}
			if c.alsoCached != nil {
				deliver(replies.Begin(c.alsoCached, 1, key, time.Hour))
			}
			beginMGet := func() *dropin.Miss { return replies.BeginMany(c.each, []string{key}, time.Hour)[0] }
			filling, overtaking, late := beginMGet(), beginMGet(), beginMGet()
			deliver(overtaking)
			deliver(filling)
			time.Sleep(time.Millisecond)
			Fence(t, near)
			if !hits() {
				t.Fatal("no hit after a fence")
			}
			deliver(late)
			if got := hits(); got != c.hits {
				t.Errorf("hit: %v, want %v", got, c.hits)
			}
		})
	}
}
