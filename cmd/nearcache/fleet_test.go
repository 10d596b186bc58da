package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/ports"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A fleet is nodes of a service that have mounted nearcache.InspectHandler.
type fleet struct {
	nodes string            // for the flag -nodes
	names map[string]string // what examples call the addresses
	users []*nearcache.Cache[string]

	clients []*nearcache.Client
}

// fence returns when all nodes have been told of all writes.
func (f *fleet) fence(t *testing.T) {
	t.Helper()
	for _, client := range f.clients {
		check(t, client.Fence(bounded(t)))
	}
}

func startFleet(t *testing.T, s *redistest.Server, nodes int) *fleet {
	t.Helper()
	f := &fleet{names: map[string]string{s.Addr(): "127.0.0.1:6379"}}
	var urls []string
	for i := range nodes {
		client, err := nearcache.Open(bounded(t), nearcache.Options{
			Redis: s.ClientOption(), Prefixes: []string{"user:", "visits:"},
			RemoteTimeout: time.Minute, MaxStaleness: time.Minute, // a busy machine must not look like an outage
		})
		check(t, err)
		t.Cleanup(func() {
			closing, cancel := context.WithTimeout(context.Background(), longWait)
			defer cancel()
			check(t, client.Close(closing))
		})
		users, err := nearcache.New(client, nearcache.Config[string]{Name: "users", Prefix: "user:", TTL: nearcache.DefaultTTL, Codec: nearcache.String()})
		check(t, err)
		_, err = nearcache.New(client, nearcache.Config[string]{Name: "visits", Prefix: "visits:", TTL: nearcache.DefaultTTL, Codec: nearcache.String()})
		check(t, err)
		f.users, f.clients = append(f.users, users), append(f.clients, client)
		address := serve(t, nearcache.InspectHandler(client))
		urls = append(urls, "http://"+address+"/nearcache")
		f.names[address] = fmt.Sprintf("10.0.0.%d:9090", 7+i)
	}
	f.nodes = strings.Join(urls, ",")
	f.fence(t)
	return f
}

// serve mounts a handler at /nearcache of a server of its own, and returns the address.
func serve(t *testing.T, handler http.Handler) string {
	t.Helper()
	mux := http.NewServeMux()
	mux.Handle("/nearcache", handler)
	service := httptest.NewServer(mux)
	t.Cleanup(service.Close)
	return service.Listener.Addr().String()
}

// look is how long a command samples a fleet whose activity it must see. A busy machine may do nothing for a part of that time.
const look = "4s"

// meanwhile does something every so often until the test ends.
func meanwhile(t *testing.T, every time.Duration, do func(context.Context) error) {
	t.Helper()
	ctx := t.Context() // ends before the cleanups begin
	var working sync.WaitGroup
	t.Cleanup(working.Wait)
	working.Go(func() {
		tick := time.NewTicker(every)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
			if err := do(ctx); err != nil && ctx.Err() == nil {
				t.Error(err)
				return
			}
		}
	})
}

// write has Redis set all of the keys at once, again and again. So a command hears of all of them equally often.
func write(t *testing.T, s *redistest.Server, keys ...string) {
	t.Helper()
	client := s.Client(t)
	const script = "for _, key in ipairs(KEYS) do redis.call('SET', key, '1') end"
	meanwhile(t, 20*time.Millisecond, func(ctx context.Context) error {
		err := client.Do(ctx, client.B().Eval().Script(script).Numkeys(int64(len(keys))).Key(keys...).Build()).Error()
		if rueidis.IsRedisNil(err) {
			return nil
		}
		return err
	})
}

// read has all nodes read the items again and again.
func (f *fleet) read(t *testing.T, items ...string) {
	t.Helper()
	for _, users := range f.users {
		meanwhile(t, time.Millisecond, func(ctx context.Context) error {
			for _, item := range items {
				if _, err := users.Get(ctx, item); err != nil {
					return err
				}
			}
			return nil
		})
	}
}

// What is no answer of a node is a problem, and the others are shown.
func TestNodesThatDoNotAnswer(t *testing.T) {
	s, _ := start(t, redistest.Config{})
	good := startFleet(t, s, 1)
	closed := ports.ForTest(t).Addr()
	stranger := serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>") }))
	other := serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "{}") }))
	list := good.nodes + ",http://" + closed + "/nearcache,http://" + stranger + "/nearcache,http://" + stranger + "/elsewhere,http://" + other + "/nearcache"
	for _, command := range []string{"explain user:42", "top -for 10ms", "prefixes redis://" + s.Addr() + " -for 10ms"} {
		code, out, errors := called(t, bounded(t), nil, append(strings.Fields(command), "-nodes", list)...)
		if code != exitProblem || errors != "" {
			t.Errorf("%s: exit code %d: %s", command, code, errors)
		}
		says(t, out,
			"problem  "+closed+" does not answer: ", "refused",
			stranger+"/nearcache gives a wrong answer: nearcache.InspectHandler is not mounted there: correct the path",
			stranger+"/elsewhere gives a wrong answer: 404",
			"problem  "+other)
		if n := strings.Count(out, "problem  "); n != 4 {
			t.Errorf("%s: %d problems:\n%s", command, n, out)
		}
	}
}

func TestNodesBehindAuthorization(t *testing.T) {
	s, _ := start(t, redistest.Config{})
	f := startFleet(t, s, 1)
	guarded := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer hunter2" {
			http.Error(w, "who are you?", http.StatusUnauthorized)
			return
		}
		http.Redirect(w, r, f.nodes+"?"+r.URL.RawQuery, http.StatusFound)
	}))
	arguments := []string{"explain", "user:42", "-nodes", "http://" + guarded + "/nearcache"}
	if code, out, _ := called(t, bounded(t), environment{"NEARCACHE_AUTHORIZATION": "Bearer hunter2"}, arguments...); code != exitFine {
		t.Errorf("exit code %d:\n%s", code, out)
	}
	code, out, _ := called(t, bounded(t), environment{"NEARCACHE_AUTHORIZATION": "Bearer wrong"}, arguments...)
	if code != exitProblem {
		t.Errorf("a wrong one: exit code %d", code)
	}
	says(t, out, "401", "who are you?")
}

// No line is longer than the terminal is wide, but for those that are to be copied.
func TestANarrowTerminal(t *testing.T) {
	const columns = 60
	narrow := environment{"COLUMNS": "60"}
	s, _ := start(t, redistest.Config{Users: []string{"node on nopass +get ~*"}})
	f := startFleet(t, s, 3)
	s.Do(t, "SET", "user:42", "Ada")
	f.read(t, "42")
	write(t, s, "user:42", "visits:"+strings.Repeat("of a very long name ", 5))
	for _, command := range []string{
		"doctor redis://" + s.Addr(),
		"doctor redis://node@" + s.Addr(),
		"doctor redis://" + ports.ForTest(t).Addr(),
		"prefixes redis://" + s.Addr() + " -for 100ms",
		"prefixes redis://" + s.Addr() + " -for 100ms -nodes " + f.nodes,
		"watch redis://" + s.Addr() + " -prefix user: -for 100ms",
		"explain user:42 -nodes " + f.nodes,
		"top -for 100ms -nodes " + f.nodes,
	} {
		_, out, errors := called(t, bounded(t), narrow, strings.Fields(command)...)
		if out == "" {
			t.Errorf("%s shows nothing: %s", command, errors)
		}
		for line := range strings.Lines(out) {
			line = strings.TrimSuffix(line, "\n")
			toCopy := strings.Contains(line, "redis> ") || strings.Contains(line, "$ ")
			if len([]rune(line)) > columns && !toCopy {
				t.Errorf("%s: a line of %d columns: %s", command, len([]rune(line)), line)
			}
		}
	}
}

func TestALongFactOnANarrowTerminal(t *testing.T) {
	var out strings.Builder
	s := screen{Writer: &out, width: 40}
	s.columns([]string{"", "not kept"}, [][]string{{"node", "19ms ago, it was invalidated after it was asked for"}})
	if want := "          node\nnot kept  19ms ago, it was invalidated\n          after it was asked for\n"; out.String() != want {
		t.Errorf("%q", out.String())
	}
}
