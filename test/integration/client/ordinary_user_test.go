package client_test

import (
	"errors"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/tracking"
)

func TestUserWithoutDangerousCommands(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Users: []string{"app on >secret ~* +@all -@dangerous"}})
	if !server.Version().AtLeast(7, 0) {
		server.Do(t, "ACL", "SETUSER", "app", "+client") // Redis 6.2 counts it as dangerous
	}
	options := OptionsFor(server)
	options.Redis.Username, options.Redis.Password = "app", "secret"
	works(t, server, options)
	client := Open(t, options)
	Check(t, everything(Bounded(t), client))

	Demote(t, server)
	if err := client.Fence(Bounded(t)); !errors.Is(err, tracking.ErrNotPrimary) {
		t.Errorf("a fence after a demotion: %v", err)
	}
	if _, err := nearcache.Open(Bounded(t), options); !errors.Is(err, tracking.ErrNotPrimary) {
		t.Errorf("Open on a replica: %v", err)
	}
}

func TestFact15BusyServerRefusesPing(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Settings: []string{"lua-time-limit 1"}})
	connection, release := server.Client(t).Dedicate()
	defer release()
	ping := func() error { return connection.Do(Bounded(t), connection.B().Ping().Build()).Error() }
	Check(t, ping())
	killer, releaseKiller := server.Client(t).Dedicate()
	defer releaseKiller()
	Check(t, killer.Do(Bounded(t), killer.B().Ping().Build()).Error())
	ended := make(chan error, 1)
	go func() { ended <- server.Command(Bounded(t), "EVAL", "while true do end", "0").Error() }()
	server.AwaitBusy(t)
	Mentions(t, connection.Do(Bounded(t), connection.B().Get().Key("k").Build()).Error(), "BUSY")
	Mentions(t, ping(), "BUSY")
	Check(t, killer.Do(Bounded(t), killer.B().ScriptKill().Build()).Error())
	Mentions(t, Receive(t, "the script ends", ended), "killed")
}
