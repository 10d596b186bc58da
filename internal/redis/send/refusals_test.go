package send_test

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/wire/lua"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

const (
	full      = reply.HandshakeError("OOM command not allowed")
	busy      = reply.HandshakeError("BUSY Redis is busy running a script")
	denied    = reply.HandshakeError("NOPERM this user has no permissions to run it")
	keyDenied = reply.HandshakeError("NOPERM this user has no permissions to access one of the keys")
)

func TestWhichSuccessEndsARefusal(t *testing.T) {
	for _, test := range []struct {
		name               string
		err                error
		refused, succeeded send.Operation
		key                string
		ends               bool
	}{
		{"OOM, then a write", full, send.Scripts, send.Writes, "b", true},
		{"OOM, then a deletion", full, send.Writes, send.Deletions, "a", false},
		{"OOM, then a script", full, send.Scripts, send.Scripts, "a", false},
		{"OOM, then a read", full, send.Writes, send.Reads, "a", false},
		{"BUSY, then any command", busy, send.Reads, send.Deletions, "b", true},
		{"BUSY, then a connection", busy, send.Reads, send.Connections, "b", false},
		{"a denied script, then a write", denied, send.Scripts, send.Writes, "a", false},
		{"a denied script, then a script", denied, send.Scripts, send.Scripts, "b", true},
		{"a denied key, then another cache", keyDenied, send.Reads, send.Reads, "b", false},
		{"a denied key, then its cache", keyDenied, send.Reads, send.Reads, "a2", true},
	} {
		t.Run(test.name, func(t *testing.T) {
			withClient(t, func(t *testing.T, c *send.Client, _ *memory.Route, _ *router) {
				c.Refusals.Record(t.Context(), test.refused, "a", test.err)
				c.Refusals.Record(t.Context(), test.succeeded, test.key, nil)
				if active := c.Refusals.Active(); (len(active) == 0) != test.ends {
					t.Errorf("refusals: %v", active)
				}
			})
		})
	}
}

func TestRecheckEndsEachRefusal(t *testing.T) {
	withClient(t, func(t *testing.T, c *send.Client, _ *memory.Route, _ *router) {
		for _, err := range []error{full, busy, denied, keyDenied} {
			for _, operation := range []send.Operation{send.Reads, send.Writes, send.Deletions, send.Scripts} {
				c.Refusals.Record(t.Context(), operation, "a", err)
				time.Sleep(time.Second)
				if c.RecheckRefusals(t.Context()); !c.Healthy() {
					t.Fatalf("operation %d: %v", operation, c.Refusals.Active())
				}
			}
		}
	})
}

func TestDeniedDeletionsDoNotStopLoads(t *testing.T) {
	withClient(t, func(t *testing.T, c *send.Client, _ *memory.Route, _ *router) {
		c.Refusals.Record(t.Context(), send.Deletions, "a", denied)
		check(t, c.Refusals.Allow(send.Writes))
	})
}

func TestReadsReturnSoonToAClusterThatWasDown(t *testing.T) {
	const down = reply.HandshakeError("CLUSTERDOWN The cluster is down")
	withClient(t, func(t *testing.T, c *send.Client, _ *memory.Route, _ *router) {
		for range 20 {
			c.Refusals.Record(t.Context(), send.Reads, "a", down)
			if c.Refusals.Allow(send.Reads) == nil {
				t.Fatal("a read was allowed without a delay")
			}
			time.Sleep(50 * time.Millisecond)
			check(t, c.Refusals.Allow(send.Reads))
		}
	})
}

func TestOnlyTheScriptOfLoadsStopsThem(t *testing.T) {
	for _, test := range []struct {
		name    string
		command []string
		err     error
		stops   bool
	}{
		{"Replace is denied", []string{"EVAL", lua.Replace}, denied, true},
		{"Touch is denied", []string{"EVAL", lua.Touch}, denied, false},
		{"a note is denied", []string{"EVAL", lua.Note}, denied, false},
		{"the TTL log is denied", []string{"EVAL", lua.LogTombstoneTTL}, denied, false},
		{"a tombstone is denied", []string{"EVAL", lua.SetTombstone}, denied, false},
		{"UNLINK is denied", []string{"UNLINK", "a"}, denied, false},
		{"a note finds Redis full", []string{"EVAL", lua.Note}, full, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			withClient(t, func(t *testing.T, c *send.Client, _ *memory.Route, _ *router) {
				c.Refusals.Record(t.Context(), send.OperationOf(test.command), "a", test.err)
				skips, refuses := c.Refusals.Allow(send.Writes) != nil, c.Refusals.Refuses(send.Writes)
				if skips != test.stops || refuses != test.stops {
					t.Errorf("loads skip Redis: %t; it refuses their writes: %t", skips, refuses)
				}
			})
		})
	}
}
