package dial

import (
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

func TestWho(t *testing.T) {
	s := redistest.Start(t, redistest.Config{Password: "secret"})
	option := s.ClientOption()
	id, err := Identify(t.Context(), option)
	if err != nil || id.Run != runIDOf(t, s) || id.Replica {
		t.Errorf("%+v %v", id, err)
	}
	option.Password = "wrong"
	if _, err := Identify(t.Context(), option); err == nil || !strings.HasPrefix(err.Error(), "WRONGPASS") {
		t.Errorf("a wrong password: %v", err)
	}
}

func TestAskSaysWhoIsThere(t *testing.T) {
	s := redistest.Start(t, redistest.Config{
		Password: "secret",
		Users:    []string{"blind on >pass ~* +@all -info", "old on >pass ~* +@all -hello"},
	})
	replica := redistest.StartReplica(t, s, redistest.Config{})
	run := runIDOf(t, s)
	for _, test := range []struct {
		name, username, password string
		server                   *redistest.Server
		want                     ID
		refused                  bool
	}{
		{name: "primary", password: "secret", server: s, want: ID{Run: run}},
		{name: "replica", server: replica, want: ID{Run: runIDOf(t, replica), Replica: true}},
		{name: "no right to INFO", username: "blind", password: "pass", server: s},
		{name: "no password", server: s, refused: true},
		{name: "wrong password", password: "wrong", server: s, refused: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			conn, err := net.Dial("tcp", test.server.Addr())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			id, err := Ask(t.Context(), conn, test.username, test.password)
			if _, isReply := errors.AsType[reply.HandshakeError](err); isReply != test.refused || err != nil && !isReply {
				t.Fatal(err)
			}
			if age := time.Since(time.Unix(int64(id.Started), 0)); (id.Run != "") != (0 <= age && age < time.Hour) {
				t.Errorf("the server %q has started at %d", id.Run, id.Started)
			}
			if want := time.Unix(int64(id.Started)+1, 0); id.Run != "" && id.StartedBy.Before(want) {
				t.Errorf("the server has started by %v, want no time before %v", id.StartedBy, want)
			}
			id.RoleUnsafe, id.Started, id.StartedBy = false, 0, time.Time{} // they depend on the version, and on the time
			if id != test.want {
				t.Errorf("%+v, want %+v", id, test.want)
			}
		})
	}
}

func runIDOf(t *testing.T, s *redistest.Server) string {
	t.Helper()
	message := s.Do(t, "INFO", "server")
	info, err := message.ToString()
	testutil.Check(t, err)
	return redistest.InfoField(info, "run_id")
}
