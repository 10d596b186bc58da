package conn

import (
	"errors"
	"testing"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// A command that is sent once names the server that carries it out. A refusal to write is evidence against the link, and is not overcome.
func TestOnce(t *testing.T) {
	s, next := redistest.Start(t, redistest.Config{}), redistest.Start(t, redistest.Config{})
	doubted := make(chan error, 1)
	g := newGuard(t, s.Addr(), func(o *Options) { o.Doubt = func(evidence error) { doubted <- evidence } })
	link(t, g)
	mark := func() error {
		return g.Once(t.Context(), func(b rueidis.Builder, run string) rueidis.Completed { return b.Set().Key(run).Value("").Build() }).Error()
	}
	if err := mark(); err != nil {
		t.Fatal(err)
	}
	if run := redistest.InfoField(text(t, s, "INFO", "server"), "run_id"); !holds(t, s, run) {
		t.Errorf("the command was not made for %s", run)
	}
	demote(t, s, next)
	if err := mark(); !reply.IsFromReplica(err) && !errors.Is(err, ErrNotPrimary) { // by the server, or by a new connection
		t.Errorf("a demoted server: %v", err)
	}
	if evidence := <-doubted; !errors.Is(evidence, ErrNotPrimary) {
		t.Error(evidence)
	}
}

func TestOnceToAServerWithoutAName(t *testing.T) {
	s := redistest.Start(t, redistest.Config{Users: []string{"blind on >pass ~* +@all -info"}})
	g := newGuard(t, s.Addr(), func(o *Options) { o.Redis.Username, o.Redis.Password = "blind", "pass" })
	err := g.Once(t.Context(), func(b rueidis.Builder, _ string) rueidis.Completed {
		t.Error("a command was made")
		return b.Ping().Build()
	}).Error()
	if !errors.Is(err, ErrNoRunID) {
		t.Error(err)
	}
}
