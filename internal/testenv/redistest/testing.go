package redistest

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// Start is [Run] for a test: a server that cannot be started fails the test, and the server is closed when the test ends. If
// the test failed, the end of the server's log is in its output.
func Start(t testing.TB, config Config) *Server {
	t.Helper()
	s, err := Run(t.Context(), config)
	return started(t, s, err)
}

// StartReplica is [RunReplica] for a test.
func StartReplica(t testing.TB, primary *Server, config Config) *Server {
	t.Helper()
	s, err := RunReplica(t.Context(), primary, config)
	return started(t, s, err)
}

func started(t testing.TB, s *Server, err error) *Server {
	t.Helper()
	closeAfter(t, s, err, func() []*Server { return []*Server{s} })
	return s
}

// closeAfter closes what was started when the test ends. If the test has failed, the ends of the servers' logs are in its output. An err is why
// nothing was started, and fails the test.
func closeAfter(t testing.TB, what io.Closer, err error, servers func() []*Server) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			for _, s := range servers() {
				t.Logf("the end of the log of %s:\n%s", s.Addr(), s.Log())
			}
		}
		if err := what.Close(); err != nil {
			t.Error(err)
		}
	})
}

// Client returns a client of the default user that is closed when the test ends.
func (s *Server) Client(t testing.TB) rueidis.Client {
	t.Helper()
	client, err := rueidis.NewClient(s.ClientOption())
	if err != nil {
		t.Fatalf("redistest: client of %s: %v", s.Addr(), err)
	}
	t.Cleanup(client.Close)
	return client
}

// Do is [Server.Command] for a test: an error reply, or none, fails the test. A null reply does not.
func (s *Server) Do(t testing.TB, args ...string) rueidis.RedisMessage {
	t.Helper()
	// Not the test's own context: that one has ended when cleanups run.
	message, err := s.Command(context.WithoutCancel(t.Context()), args...).ToMessage()
	if err != nil && !rueidis.IsRedisNil(err) {
		t.Fatalf("redistest: %q on %s: %v", args, s.Addr(), err)
	}
	return message
}

// StartCluster is [RunCluster] for a test, as [Start] is Run.
func StartCluster(t testing.TB, config ClusterConfig) *Cluster {
	t.Helper()
	c, err := RunCluster(t.Context(), config)
	closeAfter(t, c, err, c.Nodes)
	return c
}

// StartSentinel is [RunSentinel] for a test, as [Start] is Run.
func StartSentinel(t testing.TB, config SentinelConfig) *Sentinel {
	t.Helper()
	s, err := RunSentinel(t.Context(), config)
	closeAfter(t, s, err, func() []*Server { return slices.Concat(s.Servers, s.Sentinels) })
	return s
}

// AwaitBusy waits until a script makes the server answer BUSY. Each probe has a short timeout, because a server with
// I/O threads does not answer a command that it has read together with the script.
func (s *Server) AwaitBusy(t testing.TB) {
	t.Helper()
	err := awaitTrue(t.Context(), "the server is busy", func() error {
		probe, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		err := s.Command(probe, "PING").Error()
		if reply.IsBusy(err) {
			return nil
		}
		return cmp.Or(err, errors.New("it answers PING"))
	})
	if err != nil {
		t.Fatal(err)
	}
}
