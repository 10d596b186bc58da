package conn

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

const patience = testutil.Patience

func newGuard(t *testing.T, address string, change func(*Options)) *Pinned {
	t.Helper()
	o := Options{Redis: rueidis.ClientOption{InitAddress: []string{address}, DisableCache: true, DisableRetry: true, AlwaysPipelining: true}, Timeout: patience}
	if change != nil {
		change(&o)
	}
	g, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(g.Close)
	return g
}

// link makes a link to where the name leads, and says that it is live.
func link(t *testing.T, g *Pinned) {
	t.Helper()
	option := g.TrackingOption()
	conn, err := option.DialCtxFn(t.Context(), "", new(net.Dialer), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	g.Live()
}

func set(ctx context.Context, c rueidis.Client, key string) error {
	return c.Do(ctx, c.B().Set().Key(key).Value("v").Build()).Error()
}

// demote makes a server a replica of another, which becomes a primary first.
func demote(t *testing.T, old, next *redistest.Server) {
	t.Helper()
	next.Do(t, "REPLICAOF", "NO", "ONE")
	old.Do(t, "REPLICAOF", "127.0.0.1", strconv.Itoa(next.Port()))
}

func holds(t *testing.T, s *redistest.Server, key string) bool {
	t.Helper()
	reply := s.Do(t, "EXISTS", key)
	n, err := reply.AsInt64()
	if err != nil {
		t.Fatal(err)
	}
	return n == 1
}

func text(t *testing.T, s *redistest.Server, command ...string) string {
	t.Helper()
	message := s.Do(t, command...)
	text, err := message.ToString()
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// While writers go on, the name moves to the replica, and the old primary lives on as a replica of it. No write fails, though nobody makes a new link.
func TestNoWriteFailsWhenTheServerIsDemoted(t *testing.T) {
	old := redistest.Start(t, redistest.Config{})
	next := redistest.StartReplica(t, old, redistest.Config{})
	name := redistest.StartName(t, old)
	doubted := make(chan struct{}, 1000)
	g := newGuard(t, name.Addr(), func(o *Options) { o.Doubt = func(error) { doubted <- struct{}{} } })
	link(t, g)
	stop := make(chan struct{})
	var writers sync.WaitGroup
	for w := range 8 {
		writers.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				if err := set(t.Context(), g.Client(), fmt.Sprint(w, ":", i)); err != nil {
					t.Errorf("write %d of writer %d: %v", i, w, err)
					return
				}
				results := g.Client().DoMulti(t.Context(), g.Client().B().Set().Key("a").Value("1").Build(), g.Client().B().Get().Key("a").Build(), g.Client().B().Incr().Key("b").Build())
				for _, result := range results {
					if err := result.Error(); err != nil {
						t.Errorf("a pipeline: %v", err)
					}
				}
			}
		})
	}
	if err := set(t.Context(), g.Client(), "before"); err != nil {
		t.Error(err)
	}
	demote(t, old, next)
	<-doubted // READONLY has been met
	g.Lost(true)
	name.Lead(next)
	ctx, cancel := context.WithTimeout(t.Context(), patience/2) // the write does not wait for a new link
	defer cancel()
	if err := set(ctx, g.Client(), "after"); err != nil || !holds(t, next, "after") {
		t.Errorf("the write after the move: %v", err)
	}
	close(stop)
	writers.Wait()
	for name.Connections(old) > 1 { // the link's
		time.Sleep(time.Millisecond)
	}
}

// A demoted server refuses the writes of a pipeline and answers its reads. The caller gets what he would read after his writes.
func TestReadsOfAPipelineSeeTheWritesBeforeThem(t *testing.T) {
	for _, connected := range []bool{true, false} {
		t.Run(fmt.Sprint("connected before: ", connected), func(t *testing.T) {
			old := redistest.Start(t, redistest.Config{})
			next := redistest.StartReplica(t, old, redistest.Config{})
			name := redistest.StartName(t, old)
			doubted := make(chan struct{}, 1000)
			g := newGuard(t, name.Addr(), func(o *Options) { o.Doubt = func(error) { doubted <- struct{}{} } })
			link(t, g)
			b := g.Client().B
			pipeline := func(value string) []rueidis.RedisResult {
				return g.Client().DoMulti(t.Context(), b().Get().Key("a").Build(), b().Set().Key("a").Value(value).Build(), b().Get().Key("a").Build())
			}
			if connected {
				pipeline("0")
				testutil.Eventually(t, "the replica has the write", func() bool { return holds(t, next, "a") })
			}
			demote(t, old, next)
			var moving sync.WaitGroup
			moving.Go(func() {
				<-doubted
				g.Lost(true)
				name.Lead(next)
			})
			results := pipeline("1")
			moving.Wait()
			if before, err := results[0].ToString(); connected && before != "0" || !connected && !rueidis.IsRedisNil(err) {
				t.Errorf("the read before the write: %q, %v", before, err)
			}
			if after, err := results[2].ToString(); after != "1" || err != nil {
				t.Errorf("the read after the write: %q, %v", after, err)
			}
		})
	}
}

// While no link speaks for a server, nobody sees that it is demoted, and it goes on answering reads. Its answers reach nobody.
func TestADemotedServerIsNotReadWithoutALink(t *testing.T) {
	old, next := redistest.Start(t, redistest.Config{}), redistest.Start(t, redistest.Config{})
	old.Do(t, "SET", "k", "old")
	next.Do(t, "SET", "k", "new")
	name := redistest.StartName(t, old)
	g := newGuard(t, name.Addr(), nil)
	link(t, g)
	b := g.Client().B
	get := func() rueidis.RedisResult { return g.Client().Do(t.Context(), b().Get().Key("k").Build()) }
	several := func() rueidis.RedisResult {
		return g.Client().DoMulti(t.Context(), b().Pttl().Key("k").Build(), b().Get().Key("k").Build())[1]
	}
	for _, read := range []func() rueidis.RedisResult{get, several} {
		name.Lead(old)
		link(t, g)
		if value, err := read().ToString(); value != "old" || err != nil {
			t.Fatalf("%q, %v", value, err)
		}
		g.Lost(false)
		old.Do(t, "REPLICAOF", "127.0.0.1", strconv.Itoa(old.Port())) // which it never gets anything from
		name.Lead(next)
		if value, err := read().ToString(); value != "new" || err != nil {
			t.Errorf("%q, %v", value, err)
		}
		old.Do(t, "REPLICAOF", "NO", "ONE")
	}
}

func TestCommandsGoWhereTheLinkGoes(t *testing.T) {
	one, two := redistest.Start(t, redistest.Config{}), redistest.Start(t, redistest.Config{})
	name := redistest.StartName(t, one)
	g := newGuard(t, name.Addr(), nil)
	link(t, g)
	name.Lead(one, two) // in turn: the link's server is found all the same
	for i := range 50 {
		key := fmt.Sprint(i)
		if err := set(t.Context(), g.Client(), key); err != nil || !holds(t, one, key) {
			t.Fatalf("write %d: %v", i, err)
		}
		if err := g.Client().Dedicated(func(d rueidis.DedicatedClient) error {
			return d.Do(t.Context(), d.B().Set().Key("d"+key).Value("v").Build()).Error()
		}); err != nil || !holds(t, one, "d"+key) {
			t.Fatalf("write %d on a connection of its own: %v", i, err)
		}
	}
	name.Lead(two)
	link(t, g)
	if err := set(t.Context(), g.Client(), "k"); err != nil || !holds(t, two, "k") {
		t.Error("the write went elsewhere", err)
	}
}

// The link's server lives on as a primary, and the name leads to another primary: the link is doubted, and nothing is written beside it.
func TestAnotherPrimaryIsEvidenceAgainstTheLink(t *testing.T) {
	one, two := redistest.Start(t, redistest.Config{}), redistest.Start(t, redistest.Config{})
	name := redistest.StartName(t, one)
	var g *Pinned
	relink := make(chan error, 100)
	g = newGuard(t, name.Addr(), func(o *Options) { o.Doubt = func(err error) { relink <- err } })
	link(t, g)
	name.Lead(two)
	written := make(chan error)
	go func() { written <- set(t.Context(), g.Client(), "k") }()
	if err := <-relink; !errors.Is(err, ErrWrongServer) {
		t.Error(err)
	}
	if holds(t, two, "k") {
		t.Error("written beside the link")
	}
	link(t, g)
	if err := <-written; err != nil || !holds(t, two, "k") {
		t.Errorf("after the new link: %v", err)
	}
}

// A reader endpoint often leads to another replica. That is evidence against the tracking connection only if it lasts for Timeout.
func TestAnotherReplicaIsEvidenceOnlyIfItLasts(t *testing.T) {
	primary := redistest.Start(t, redistest.Config{})
	one, two := redistest.StartReplica(t, primary, redistest.Config{}), redistest.StartReplica(t, primary, redistest.Config{})
	name := redistest.StartName(t, one)
	var evidence error
	g := newGuard(t, name.Addr(), func(o *Options) { o.Fixed, o.Replica, o.Doubt = true, true, func(err error) { evidence = err } })
	link(t, g)
	name.Lead(two)
	if _, err := g.dial(t.Context(), g.current.Load()); !errors.Is(err, ErrWrongServer) || evidence != nil {
		t.Fatalf("the first dial: %v, with the evidence %v", err, evidence)
	}
	g.failure.since, g.failure.retryAt = time.Now().Add(-2*patience), time.Time{}
	_, _ = g.dial(t.Context(), g.current.Load())
	if want := fmt.Sprintf("the tracking connection leads to the replica %.8s", g.RunID()); !strings.HasSuffix(fmt.Sprint(evidence), want) {
		t.Errorf("the evidence is %v, and should end in %q", evidence, want)
	}
}

func TestANameThatLeadsToNoPrimary(t *testing.T) {
	primary := redistest.Start(t, redistest.Config{})
	replica := redistest.StartReplica(t, primary, redistest.Config{})
	name := redistest.StartName(t, replica)
	g := newGuard(t, name.Addr(), func(o *Options) { o.Timeout = 100 * time.Millisecond })
	if err := set(t.Context(), g.Client(), "k"); !errors.Is(err, ErrNotPrimary) || !dial.NotSent(err) {
		t.Errorf("a replica only: %v", err)
	}
	if err := g.DialFailure(); !errors.Is(err, ErrNotPrimary) {
		t.Errorf("trouble: %v", err)
	}
	name.Lead()
	if err := set(t.Context(), g.Client(), "k"); err == nil || !dial.NotSent(err) {
		t.Errorf("nobody: %v", err)
	}
	name.Lead(primary)
	for g.Check(t.Context()) != nil {
	}
	if err := g.DialFailure(); err != nil {
		t.Errorf("trouble after all: %v", err)
	}
}

// A subscription and a blocking command on a demoted server would wait for ever.
func TestWhatWaitsOnADemotedServerEnds(t *testing.T) {
	old := redistest.Start(t, redistest.Config{})
	next := redistest.StartReplica(t, old, redistest.Config{})
	g := newGuard(t, old.Addr(), func(o *Options) { o.Timeout = 50 * time.Millisecond })
	link(t, g)
	ended := make(chan error, 2)
	c := g.Client()
	go func() {
		ended <- c.Receive(t.Context(), c.B().Subscribe().Channel("c").Build(), func(rueidis.PubSubMessage) {})
	}()
	go func() { ended <- c.Do(t.Context(), c.B().Blpop().Key("l").Timeout(0).Build()).Error() }()
	for subscribers := int64(0); subscribers < 1; {
		reply := old.Do(t, "PUBLISH", "c", "x")
		subscribers, _ = reply.AsInt64()
	}
	for redistest.InfoField(text(t, old, "INFO", "clients"), "blocked_clients") != "1" {
	}
	demote(t, old, next)
	g.Lost(true)
	for range 2 {
		select {
		case err := <-ended:
			if err == nil || errors.Is(err, rueidis.ErrClosing) {
				t.Errorf("ended with %v", err)
			}
		case <-time.After(patience):
			t.Fatal("still waiting")
		}
	}
}

// Without run IDs, a new tracking connection proves nothing about the previous server.
func TestWhatWaitsOutlastsANewLinkWithoutARunID(t *testing.T) {
	server := redistest.Start(t, redistest.Config{Users: []string{"default on nopass ~* &* +@all -info"}})
	g := newGuard(t, server.Addr(), func(o *Options) { o.Timeout = time.Nanosecond }) // no call would get time to finish
	link(t, g)
	c := g.Client()
	received, popped := make(chan error, 1), make(chan error, 1)
	go func() {
		received <- c.Receive(t.Context(), c.B().Subscribe().Channel("c").Build(), func(rueidis.PubSubMessage) {})
	}()
	go func() { popped <- c.Do(t.Context(), c.B().Blpop().Key("l").Timeout(0).Build()).Error() }()
	testutil.Eventually(t, "both calls wait", func() bool {
		clients := text(t, server, "CLIENT", "LIST")
		return strings.Contains(clients, " sub=1 ") && strings.Contains(clients, "cmd=blpop")
	})
	g.Lost(false)
	link(t, g)
	if err := set(t.Context(), c, "k"); err != nil {
		t.Fatal(err)
	}
	server.Do(t, "RPUSH", "l", "job")
	unsubscribed := c.Do(t.Context(), c.B().Unsubscribe().Channel("c").Build()).Error()
	if err := errors.Join(unsubscribed, <-popped, <-received); err != nil {
		t.Error(err)
	}
	g.retired.Wait() // the previous connections close once they are idle
}

// Identify may not INFO learns the role only. So each new link has new connections made.
func TestWithoutARunIDEachLinkHasConnectionsOfItsOwn(t *testing.T) {
	one, two := redistest.Start(t, redistest.Config{Users: []string{"default on nopass ~* +@all -info"}}), redistest.Start(t, redistest.Config{Users: []string{"default on nopass ~* +@all -info"}})
	name := redistest.StartName(t, one)
	g := newGuard(t, name.Addr(), nil)
	link(t, g)
	if err := set(t.Context(), g.Client(), "k"); err != nil || !holds(t, one, "k") {
		t.Fatal(err)
	}
	name.Lead(two)
	link(t, g)
	if err := set(t.Context(), g.Client(), "k"); err != nil || !holds(t, two, "k") {
		t.Errorf("the write went elsewhere: %v", err)
	}
}

func TestCredentialsAreAskedForOnceAConnection(t *testing.T) {
	s := redistest.Start(t, redistest.Config{Password: "secret"})
	var mu sync.Mutex
	asked := 0
	g := newGuard(t, s.Addr(), func(o *Options) {
		o.Redis.PipelineMultiplex = -1
		o.Redis.AuthCredentialsFn = func(about rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
			mu.Lock()
			defer mu.Unlock()
			asked++
			if about.Address.String() != s.Addr() {
				t.Errorf("asked for %v", about.Address)
			}
			return rueidis.AuthCredentials{Password: "secret"}, nil
		}
	})
	if err := set(t.Context(), g.Client(), "k"); err != nil {
		t.Fatal(err)
	}
	mu.Lock()
	defer mu.Unlock()
	if asked != 1 {
		t.Errorf("asked %d times", asked)
	}
}

func TestReadOnlyInAllWords(t *testing.T) {
	primary := redistest.Start(t, redistest.Config{})
	replica := redistest.StartReplica(t, primary, redistest.Config{})
	for _, command := range [][]string{{"SET", "k", "v"}, {"EVAL", "return redis.call('SET', KEYS[1], 'v')", "1", "k"}} {
		if err := replica.Command(t.Context(), command...).Error(); !reply.IsFromReplica(err) {
			t.Errorf("%s: %v", command[0], err)
		}
	}
	if err := primary.Command(t.Context(), "NONSENSE").Error(); reply.IsFromReplica(err) {
		t.Error(err)
	}
}

// A server that answers late is not taken for one that has answered: what comes then would be read as the answers to the next commands.
func TestALinkIsGivenNoConnectionWithAnswersToCome(t *testing.T) {
	s := redistest.Start(t, redistest.Config{})
	g := newGuard(t, s.Addr(), nil)
	if err := s.Pause(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if conn, err := g.TrackingOption().DialCtxFn(ctx, "", new(net.Dialer), nil); err == nil {
		_ = conn.Close()
		t.Error("a connection to a frozen server")
	} else if !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, os.ErrDeadlineExceeded) { // a late dial
		t.Error(err)
	}
	if err := s.Resume(); err != nil {
		t.Fatal(err)
	}
}

// A proxy answers INFO by itself, with another run ID for each connection. The role has to do then.
func TestRunIDsThatMeanNothing(t *testing.T) {
	s := redistest.Start(t, redistest.Config{})
	made := atomic.Int64{}
	g := newGuard(t, s.Addr(), func(o *Options) {
		o.Redis.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
			conn, err := dialer.DialContext(ctx, "tcp", address)
			return &renaming{Conn: conn, run: fmt.Sprintf("run_id:%040d", made.Add(1))}, err
		}
	})
	link(t, g)
	for range 20 {
		if err := set(t.Context(), g.Client(), "k"); err != nil {
			t.Fatal(err)
		}
	}
}

// renaming is a connection on which the server has another run ID.
type renaming struct {
	net.Conn
	run string
}

var runID = regexp.MustCompile(`run_id:[0-9a-f]{40}`)

func (r *renaming) Read(b []byte) (int, error) {
	n, err := r.Conn.Read(b)
	copy(b, runID.ReplaceAll(b[:n], []byte(r.run)))
	return n, err
}
