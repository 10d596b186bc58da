package harness

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
)

// The variables that make the test binary a node of its own, which a test can freeze or kill.
const (
	childVariable   = "NEARCACHE_TEST_CHILD"         // the address of Redis
	timeoutVariable = "NEARCACHE_TEST_CHILD_TIMEOUT" // its RemoteTimeout
)

// Child is a node in another process. It carries out one line of its standard input after the other, each with one line of its output:
//
//	get KEY     reads, and answers "local VALUE" or "remote VALUE"
//	load KEY    reads with a loader that says "loading" and never returns
type Child struct {
	command *exec.Cmd
	in      io.WriteCloser
	Out     chan string
}

// StartChild starts a node with this RemoteTimeout, whose MaxStaleness is Bound.
func StartChild(t *testing.T, address string, timeout time.Duration) *Child {
	t.Helper()
	c := &Child{command: exec.Command(os.Args[0]), Out: make(chan string, 16)}
	c.command.Env = append(os.Environ(), childVariable+"="+address, timeoutVariable+"="+timeout.String())
	c.command.Stderr = t.Output()
	in, err := c.command.StdinPipe()
	Check(t, err)
	c.in = in
	out, err := c.command.StdoutPipe()
	Check(t, err)
	Check(t, c.command.Start())
	read := make(chan struct{})
	go func() {
		defer close(read)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			c.Out <- lines.Text()
		}
	}()
	t.Cleanup(func() {
		_ = c.command.Process.Kill() // The only error is that it has ended already.
		<-read
		_ = c.command.Wait() // It was killed.
	})
	c.Hear(t, "ready")
	return c
}

// Say sends a line to the child.
func (c *Child) Say(t *testing.T, format string, args ...any) {
	t.Helper()
	_, err := fmt.Fprintf(c.in, format+"\n", args...)
	Check(t, err)
}

// Hear ends the test unless the next line of the child is the expected one.
func (c *Child) Hear(t *testing.T, expected string) {
	t.Helper()
	if line := Receive(t, "the child says "+expected, c.Out); line != expected {
		t.Fatalf("the child says %q, want %q", line, expected)
	}
}

// Signal sends a signal to the child.
func (c *Child) Signal(t *testing.T, signal syscall.Signal) {
	t.Helper()
	Check(t, c.command.Process.Signal(signal))
}

// Kill ends the child at once.
func (c *Child) Kill(t *testing.T) { c.Signal(t, syscall.SIGKILL) }

// runChild is the main function of the child. It ends with its standard input.
func runChild() int {
	fail := func(err error) int {
		fmt.Fprintln(os.Stderr, "child:", err)
		return 1
	}
	timeout, err := time.ParseDuration(os.Getenv(timeoutVariable))
	if err != nil {
		return fail(err)
	}
	ctx := context.Background()
	options := OptionsAt(os.Getenv(childVariable))
	options.MaxStaleness, options.RemoteTimeout = Bound, timeout
	client, err := openPatiently(ctx, options)
	if err != nil {
		return fail(err)
	}
	plain, err := nearcache.New(client, nearcache.Config[string]{
		Name: "test", Prefix: Prefix, TTL: nearcache.DefaultTTL, Codec: nearcache.String(),
	})
	if err != nil {
		return fail(err)
	}
	blocking, err := nearcache.New(client, nearcache.Config[string]{
		Name: "blocking", Prefix: Prefix + "blocking:", Codec: nearcache.String(), LoadTimeout: Slow,
		Load: func(context.Context, string) (string, error) {
			fmt.Println("loading")
			select {}
		},
	})
	if err != nil {
		return fail(err)
	}
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		switch verb, key, _ := strings.Cut(lines.Text(), " "); verb {
		case "get":
			before := client.Stats().Caches["test"].LocalHits
			value, err := plain.Get(ctx, key)
			for errors.Is(err, nearcache.ErrUnavailable) { // no answer in time: the machine is busy
				value, err = plain.Get(ctx, key)
			}
			if err != nil {
				return fail(err)
			}
			tier := "remote"
			if client.Stats().Caches["test"].LocalHits > before {
				tier = "local"
			}
			fmt.Println(tier, value)
		case "load":
			_, err := blocking.Get(ctx, key)
			return fail(err)
		}
	}
	return 0
}
