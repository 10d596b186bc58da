package dial_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/routetest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/wire/conn"
	"github.com/go-nearcache/nearcache/internal/wire/connector"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
)

type answer = func() (rueidis.AuthCredentials, error)

// A tokenService is an AuthCredentialsFn that a test can change. It also collects the log.
type tokenService struct {
	answer atomic.Pointer[answer]
	asked  atomic.Int32

	mu  sync.Mutex
	log bytes.Buffer
}

func (s *tokenService) say(a answer) { s.answer.Store(&a) }

func (s *tokenService) Write(line []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.log.Write(line)
}

func (s *tokenService) logged(text string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.Count(s.log.String(), text)
}

// serve returns an option that takes its credentials from s.
func (s *tokenService) serve(option rueidis.ClientOption) rueidis.ClientOption {
	option.AuthCredentialsFn = func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
		s.asked.Add(1)
		return (*s.answer.Load())()
	}
	option.ForceSingleClient, option.PipelineMultiplex, option.DisableRetry, option.DisableCache = true, -1, true, true
	return dial.ShareCredentials(option, dial.Renewal{Logger: slog.New(slog.NewTextHandler(s, nil))})
}

func token(user, password string, life time.Duration) answer {
	return func() (rueidis.AuthCredentials, error) {
		return rueidis.AuthCredentials{Username: user, Password: password, RefreshAfter: time.Now().Add(life)}, nil
	}
}

func newClient(t *testing.T, option rueidis.ClientOption) rueidis.Client {
	t.Helper()
	client, err := connector.NewClient(option)
	testutil.Check(t, err)
	t.Cleanup(client.Close)
	return client
}

// countAuth counts the AUTH commands with a password.
func countAuth(route *memory.Route, password string) *atomic.Int32 {
	var n atomic.Int32
	route.Observe(func(command []string) {
		if command[0] == "AUTH" && command[len(command)-1] == password {
			n.Add(1)
		}
	})
	return &n
}

func TestClientsShareCredentialsAndOneRenewal(t *testing.T) {
	routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
		route.SetLatency(time.Millisecond)
		var tokens tokenService
		tokens.say(token("", "first", time.Minute))
		option, renewed := tokens.serve(route.Option()), countAuth(route, "second")
		pinned, err := conn.New(conn.Options{Redis: option, Timeout: testutil.Patience})
		testutil.Check(t, err)
		t.Cleanup(pinned.Close)
		routetest.Burst(t.Context(), t, pinned.Client(), 3)
		newClient(t, option)
		if n := tokens.asked.Load(); n != 1 {
			t.Errorf("%d requests for four connections, want 1", n)
		}
		tokens.say(token("", "second", time.Hour))
		time.Sleep(2 * time.Minute)
		if asked, sent := tokens.asked.Load(), renewed.Load(); asked != 2 || sent != 4 {
			t.Errorf("%d requests and %d AUTH commands, want 2 and 4", asked, sent)
		}
	})
}

func TestFailedRenewalKeepsConnections(t *testing.T) {
	for name, test := range map[string]struct {
		answer answer
		logged string
	}{
		"error": {func() (rueidis.AuthCredentials, error) { return rueidis.AuthCredentials{}, errors.New("503 for first") }, "503 for"},
		"panic": {func() (rueidis.AuthCredentials, error) { panic("no vault") }, "no vault"},
		"hang": {func() (rueidis.AuthCredentials, error) {
			time.Sleep(50 * time.Second)
			return rueidis.AuthCredentials{}, dial.ErrSlowCredentials
		}, "Dialer.Timeout"},
		"RefreshAfter in the past": {token("", "first", -time.Hour), ""},
	} {
		t.Run(name, func(t *testing.T) {
			routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
				var tokens tokenService
				var dials atomic.Int32
				tokens.say(token("", "first", time.Second))
				option, renewed := route.Option(), countAuth(route, "second")
				option.DialCtxFn = routetest.SlowDial(route, 0, &dials)
				client := newClient(t, tokens.serve(option))
				tokens.say(test.answer)
				time.Sleep(20 * time.Second)
				testutil.Check(t, routetest.SetShared(t.Context(), client))
				testutil.Check(t, routetest.Within(t, 2*time.Second, func(ctx context.Context) error { return routetest.GetExclusive(ctx, client) })) // a new connection
				if asked, dialed := tokens.asked.Load(), dials.Load(); asked < 4 || asked > 26 || dialed != 2 {
					t.Errorf("%d requests in 20 s and %d dials, want 4 to 26, and 2", asked, dialed)
				}
				if test.logged != "" && tokens.logged(test.logged) != 1 || tokens.logged("first") > 0 {
					t.Errorf("the log must have %q once, and no password:\n%s", test.logged, &tokens.log)
				}
				tokens.say(token("", "second", time.Hour))
				time.Sleep(10 * time.Second)
				if n := renewed.Load(); n != 2 {
					t.Errorf("%d connections have the new token, want 2", n)
				}
			})
		})
	}
}

func TestEachDialAsksWithoutRefreshAfter(t *testing.T) {
	routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
		route.SetLatency(time.Millisecond)
		var tokens tokenService
		tokens.say(func() (rueidis.AuthCredentials, error) { return rueidis.AuthCredentials{Password: "once"}, nil })
		client := newClient(t, tokens.serve(route.Option()))
		routetest.Burst(t.Context(), t, client, 3)
		time.Sleep(time.Minute)
		if n := tokens.asked.Load(); n != 4 {
			t.Errorf("%d requests for 4 connections", n)
		}

		tokens.say(func() (rueidis.AuthCredentials, error) {
			time.Sleep(30 * time.Second)
			return rueidis.AuthCredentials{}, nil
		})
		route.Cut(memory.All)
		time.Sleep(3 * time.Second) // rueidis drops the broken connections
		read := func(ctx context.Context) error { return routetest.GetExclusive(ctx, client) }
		if err := routetest.Within(t, 300*time.Millisecond, read); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("an impatient caller got %v", err)
		}
		if err := routetest.Within(t, 6*time.Second, read); !errors.Is(err, dial.ErrSlowCredentials) {
			t.Errorf("a patient caller got %v", err)
		}
	})
}

func TestRejectedCredentialsAreNotShared(t *testing.T) {
	s := redistest.Start(t, redistest.Config{Users: []string{"u on >first ~* +@all"}})
	var tokens tokenService
	tokens.say(token("u", "first", time.Hour))
	option := tokens.serve(s.ClientOption())
	old := newClient(t, option)
	s.Do(t, "ACL", "SETUSER", "u", "resetpass", ">second")
	tokens.say(token("u", "second", time.Hour))
	if _, err := connector.NewClient(option); err == nil || !strings.Contains(err.Error(), "WRONGPASS") {
		t.Fatalf("with the revoked token: %v", err)
	}
	newClient(t, option)
	newClient(t, option)
	testutil.Check(t, routetest.SetShared(t.Context(), old))
	if n := tokens.asked.Load(); n != 2 {
		t.Errorf("%d requests, want 2", n)
	}
}

// rueidis ignores the reply to AUTH. The connection must not wait for the RefreshAfter of a token that Redis has rejected.
func TestRejectedRenewalIsRepeated(t *testing.T) {
	s := redistest.Start(t, redistest.Config{Users: []string{"u on >first ~* +@all", "v on >second ~* +@all"}})
	var tokens tokenService
	tokens.say(token("u", "first", time.Millisecond))
	client := newClient(t, tokens.serve(s.ClientOption()))
	tokens.say(token("v", "wrong", time.Hour))
	testutil.Eventually(t, "the rejection is logged", func() bool { return tokens.logged("WRONGPASS") > 0 })
	tokens.say(token("v", "second", time.Hour))
	testutil.Eventually(t, "the connection has the new user", func() bool {
		user, err := client.Do(t.Context(), client.B().AclWhoami().Build()).ToString()
		testutil.Check(t, err)
		return user == "v"
	})
}

// refusedSubscriber returns an option whose only connection has sent a command. Redis has then refused the token
// "second" there, and the log has the given words.
func refusedSubscriber(
	t *testing.T, s *redistest.Server, tokens *tokenService, command func(rueidis.Builder) rueidis.Completed, logged string,
) rueidis.ClientOption {
	t.Helper()
	tokens.say(token("u", "first", time.Millisecond))
	option := tokens.serve(s.ClientOption())
	client := newClient(t, option)
	testutil.Check(t, client.Do(t.Context(), command(client.B())).Error())
	tokens.say(token("u", "second", time.Hour))
	testutil.Eventually(t, "the refusal is logged", func() bool { return tokens.logged(logged) > 0 })
	return option
}

func subscribe(b rueidis.Builder) rueidis.Completed { return b.Subscribe().Channel("news").Build() }

func startWithFirstToken(t *testing.T) *redistest.Server {
	return redistest.Start(t, redistest.Config{Users: []string{"u on >first ~* &* +@all"}})
}

// Valkey with a blocking auth module refuses every AUTH on a subscribed connection.
func TestRefusalOnASubscribedConnectionDiscardsNoToken(t *testing.T) {
	for name, command := range map[string]func(rueidis.Builder) rueidis.Completed{
		"a channel": subscribe,
		"a pattern": func(b rueidis.Builder) rueidis.Completed { return b.Psubscribe().Pattern("news*").Build() },
	} {
		t.Run(name, func(t *testing.T) {
			var tokens tokenService
			s := startWithFirstToken(t)
			option := refusedSubscriber(t, s, &tokens, command, "on a subscribed connection")
			asked := tokens.asked.Load()
			s.Do(t, "ACL", "SETUSER", "u", ">second")
			newClient(t, option)
			if n := tokens.asked.Load() - asked; n != 0 {
				t.Errorf("%d more requests, want none", n)
			}
		})
	}
}

func TestAWrongTokenOfASubscriberEndsWithTheNextHandshake(t *testing.T) {
	var tokens tokenService
	option := refusedSubscriber(t, startWithFirstToken(t), &tokens, subscribe, "on a subscribed connection")
	tokens.say(token("u", "first", time.Hour))
	if _, err := connector.NewClient(option); err == nil || !strings.Contains(err.Error(), "WRONGPASS") {
		t.Fatalf("with the wrong token: %v", err)
	}
	newClient(t, option)
}

func TestUnsubscribeIsNoSubscription(t *testing.T) {
	var tokens tokenService
	unsubscribe := func(b rueidis.Builder) rueidis.Completed { return b.Unsubscribe().Channel("news").Build() }
	refusedSubscriber(t, startWithFirstToken(t), &tokens, unsubscribe, "credentials are not renewed")
}
