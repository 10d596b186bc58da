package tracking

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/internal/wire/conn"
)

// An ordinaryServer refuses ROLE and INFO. Like Redis, it answers HELLO even while it is busy.
type ordinaryServer struct {
	refusal       string
	busy, demoted atomic.Bool
}

const answerDenied = "-NOPERM this user has no permissions to run the command\r\n"

func (s *ordinaryServer) answer(_ *fakeConnection, command []string) (string, bool) {
	switch command[0] {
	case "ROLE", "INFO":
		return s.refusal, true
	case "HELLO":
		role := "+master\r\n"
		if s.demoted.Load() {
			role = "+replica\r\n"
		}
		return strings.Replace(answerHello, "%4", "%5", 1) + "+role\r\n" + role, true
	case "PING":
		if s.busy.Load() {
			return answerBusy, true
		}
		return "+PONG\r\n", true
	}
	return "", false
}

func TestHeartbeatsWithoutRoleAndInfo(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f, r, s := newFakeServer(t), newRecorder(t), &ordinaryServer{refusal: answerDenied}
		f.answer = s.answer
		tracker := open(t, timed(f, r))
		fence(t, tracker)
		time.Sleep(50 * millisecond)

		s.busy.Store(true)
		before := tracker.Status().AsOf
		time.Sleep(300 * millisecond)
		if status := tracker.Status(); !status.Live || !status.AsOf.Equal(before) {
			t.Errorf("during a script the watermark has advanced by %v; live: %t", status.AsOf.Sub(before), status.Live)
		}
		s.busy.Store(false)
		fence(t, tracker)
		if n := len(f.last().commands("ROLE")) + len(f.last().commands("INFO")); n != 2 {
			t.Errorf("%d denied commands were sent", n)
		}

		s.demoted.Store(true)
		if err := tracker.Fence(t.Context()); !errors.Is(err, ErrNotPrimary) {
			t.Errorf("a fence after a demotion: %v", err)
		}
	})
}

func TestHelloDoesNotReplaceCommandsThatAProxyLacks(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f, s := newFakeServer(t), &ordinaryServer{refusal: "-ERR unknown command\r\n"}
		f.answer = s.answer
		if _, err := Open(t.Context(), timed(f, newRecorder(t))); !errors.Is(err, ErrNoTracking) {
			t.Errorf("Open: %v", err)
		}
	})
}

// A perKeyRecorder makes the tracker track single keys.
type perKeyRecorder struct{ *recorder }

func (perKeyRecorder) ReadOn(conn.KeyTracking) {}

// answerAs answers as a primary of the given product and version, with an error for each refused command.
func answerAs(server string, refusals map[string]string) func(*fakeConnection, []string) (string, bool) {
	const hello = "%%5\r\n+server\r\n+%s\r\n+version\r\n+%s\r\n+proto\r\n:3\r\n+id\r\n:1\r\n+role\r\n+master\r\n"
	product, version, _ := strings.Cut(server, " ")
	answers := map[string]string{
		"CLIENT TRACKING ON":  "+OK\r\n",
		"CLIENT TRACKINGINFO": answerDenied,
		"INFO replication":    "+role:master\r\n",
		"PING":                "+PONG\r\n",
	}
	return func(_ *fakeConnection, command []string) (string, bool) {
		if refusal, refused := refusals[command[0]]; refused {
			return refusal, true
		}
		if command[0] == "HELLO" { // with any arguments
			return fmt.Sprintf(hello, product, version), true
		}
		answer, ok := answers[strings.Join(command, " ")]
		return answer, ok
	}
}

func TestHeartbeatsAvoidRoleWhereItDropsOutput(t *testing.T) {
	deniesInfo := map[string]string{"INFO": answerDenied}
	lacksInfo := map[string]string{"INFO": "-ERR unknown command\r\n"}
	onlyRole := map[string]string{"INFO": answerDenied, "PING": answerDenied}
	for name, c := range map[string]struct {
		server           string
		refusals         map[string]string
		perKey, wantRole bool
		wantAdvice       string
	}{
		"Redis":               {server: "redis 7.2.5", perKey: true, wantRole: true},
		"Valkey 8":            {server: "valkey 8.1.6", perKey: true, wantRole: true},
		"Valkey as Redis":     {server: "redis 7.2.4", perKey: true},
		"keys":                {server: "valkey 9.1.0", perKey: true},
		"keys, INFO denied":   {server: "valkey 9.1.0", perKey: true, refusals: deniesInfo},
		"keys, only ROLE":     {server: "valkey 9.1.0", perKey: true, refusals: onlyRole, wantAdvice: "+info or +ping"},
		"BCAST":               {server: "valkey 9.0.3"},
		"BCAST, INFO denied":  {server: "valkey 9.1.0", refusals: deniesInfo},
		"BCAST, INFO unknown": {server: "valkey 9.1.0", refusals: lacksInfo, wantRole: true},
		"BCAST, only ROLE":    {server: "valkey 9.1.0", refusals: onlyRole, wantRole: true},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				f, r := newFakeServer(t), newRecorder(t)
				f.answer = answerAs(c.server, c.refusals)
				o := timed(f, r)
				if c.perKey {
					o.Handler = perKeyRecorder{r}
				}
				tracker, err := Open(t.Context(), o)
				if err == nil {
					defer closeTracker(t, tracker)
					fence(t, tracker)
				} else if !errors.Is(err, ErrNoTracking) || !strings.Contains(err.Error(), c.wantAdvice) {
					t.Errorf("Open: %v", err)
				}
				if (err != nil) != (c.wantAdvice != "") {
					t.Errorf("Open: %v; want the advice %q", err, c.wantAdvice)
				}
				if sent := len(f.last().commands("ROLE")) > 0; sent != c.wantRole {
					t.Errorf("ROLE was sent: %t, want %t", sent, c.wantRole)
				}
			})
		})
	}
}
