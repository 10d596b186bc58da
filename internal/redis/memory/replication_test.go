package memory_test

import (
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

func mustDo(t *testing.T, s *memory.Server, name string, args ...string) any {
	t.Helper()
	answer, err := s.Do(name, args...)
	testutil.Check(t, err)
	return answer
}

func infoOf(t *testing.T, s *memory.Server) reply.Info {
	t.Helper()
	return reply.Info(mustDo(t, s, "INFO").(string))
}

func TestPromotionTellsWhatWasReplicated(t *testing.T) {
	t.Parallel()
	s := memory.New()
	defer s.Close()
	mustDo(t, s, "SET", "kept", "1")
	if alone := infoOf(t, s); alone.Int("master_repl_offset") != 0 || alone.Int("repl_backlog_active") != 0 {
		t.Errorf("the offset counts without a backlog:\n%s", alone)
	}
	s.StartBacklog()
	mustDo(t, s, "SET", "deleted", "1")
	replicated, replica := infoOf(t, s), s.Snapshot()
	mustDo(t, s, "DEL", "deleted")
	lost := infoOf(t, s)

	s.Promote(replica)
	next := infoOf(t, s)
	if n := mustDo(t, s, "EXISTS", "kept", "deleted"); n != 2 {
		t.Errorf("%v keys exist, want both of the snapshot", n)
	}
	if next.Field("run_id") == lost.Field("run_id") || next.Field("master_replid2") != lost.Field("master_replid") {
		t.Errorf("the primary was:\n%s\nits successor is:\n%s", lost, next)
	}
	before, after := replicated.Int("master_repl_offset"), lost.Int("master_repl_offset")
	if fork := next.Int("second_repl_offset"); before >= fork || after < fork {
		t.Errorf("second_repl_offset is %d; %d was replicated, and %d was not", fork, before, after)
	}
}

func TestRestartEndsConnectionsAndTheirCommands(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		s := memory.New()
		defer s.Close()
		route, restarted := s.NewRoute(), make(chan struct{})
		route.Observe(func([]string) { <-restarted })
		c := dial(t, route)
		c.send("SET late 1")
		synctest.Wait()
		mustDo(t, s, "SET", "lost", "1")

		s.Restart(memory.Snapshot{})
		close(restarted)
		c.expectError(t, syscall.ECONNRESET)
		synctest.Wait()
		if n := mustDo(t, s, "DBSIZE"); n != 0 {
			t.Errorf("the server has %v keys, want none", n)
		}
		if info := infoOf(t, s); info.Field("second_repl_offset") != "-1" {
			t.Errorf("a restarted server claims a predecessor:\n%s", info)
		}
	})
}
