package tracking

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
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
