package main

import (
	"bytes"
	"context"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// A running command shows what it has written so far.
type running struct {
	ctx  context.Context
	t    *testing.T
	more chan struct{} // has a token after each Write
	code chan int

	mu   sync.Mutex
	text bytes.Buffer
}

func newRunning(t *testing.T) *running {
	return &running{ctx: bounded(t), t: t, more: make(chan struct{}, 1), code: make(chan int, 1)}
}

// begin runs a command in this process until it ends by itself or ctx ends.
func begin(t *testing.T, ctx context.Context, env environment, arguments ...string) *running { //nolint:revive // t comes first in tests
	t.Helper()
	r := newRunning(t)
	go func() { r.code <- run(ctx, arguments, func(name string) string { return env[name] }, r, r) }()
	return r
}

func (r *running) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.text.Write(p)
	select {
	case r.more <- struct{}{}:
	default:
	}
	return len(p), nil
}

func (r *running) written() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text.String()
}

// await returns when the command has written something.
func (r *running) await(text string) {
	r.t.Helper()
	for !strings.Contains(r.written(), text) {
		select {
		case <-r.more:
		case code := <-r.code:
			r.t.Fatalf("it ended with %d before it wrote %q:\n%s", code, text, r.written())
		case <-r.ctx.Done():
			r.t.Fatalf("it never wrote %q:\n%s", text, r.written())
		}
	}
}

// end waits for the end of the command.
func (r *running) end() (code int, out string) {
	r.t.Helper()
	select {
	case code = <-r.code:
	case <-r.ctx.Done():
		r.t.Fatalf("it does not end:\n%s", r.written())
	}
	return code, r.written()
}

// Nothing answers, so every command would wait for seconds.
func TestEachCommandCanBeInterrupted(t *testing.T) {
	for _, arguments := range []string{
		"doctor redis://AT",
		"prefixes redis://AT",
		"watch redis://AT",
		"explain user:42 -nodes http://AT/nearcache",
		"top -nodes http://AT/nearcache",
	} {
		t.Run(arguments, func(t *testing.T) {
			listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
			check(t, err)
			defer listener.Close()
			defer http.DefaultClient.CloseIdleConnections()
			check(t, listener.SetDeadline(time.Now().Add(longWait)))
			// The command's own timeouts are longer.
			testutil.FasterThan(t, 4*time.Second, "an interrupted command", func() {
				ctx, interrupt := context.WithCancel(bounded(t))
				defer interrupt()
				command := begin(t, ctx, nil, strings.Fields(strings.ReplaceAll(arguments, "AT", listener.Addr().String()))...)
				conn, err := listener.Accept()
				check(t, err)
				defer conn.Close()
				interrupt()
				code, out := command.end()
				if code != exitInterrupted {
					t.Errorf("exit code %d", code)
				}
				if strings.Contains(out, "problem  ") || strings.Contains(out, "cancel") {
					t.Errorf("the interruption is taken for a problem:\n%s", out)
				}
			})
		})
	}
}

func TestCtrlCEndsTheProcess(t *testing.T) {
	s, _ := start(t, redistest.Config{})
	program, err := os.Executable()
	check(t, err)
	r := newRunning(t)
	command := exec.CommandContext(r.ctx, program, "watch", "redis://"+s.Addr())
	command.Env = []string{commandVariable + "=1"}
	command.Stdout, command.Stderr = r, r
	check(t, command.Start())
	r.await("tracking ")
	check(t, command.Process.Signal(os.Interrupt))
	_ = command.Wait() // the exit code says more
	if code := command.ProcessState.ExitCode(); code != exitInterrupted {
		t.Errorf("exit code %d", code)
	}
	says(t, r.written(), "0 changes in")
}
