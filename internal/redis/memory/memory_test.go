package memory_test

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/internal/wire/lua"
	"github.com/go-nearcache/nearcache/internal/wire/resp"
)

// Random commands get the same replies and cause the same pushes as on a real server, also while the server is full.
func TestAnswersAsRedisDoes(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	const seed = 7
	rng := rand.New(rand.NewPCG(seed, 0))
	pick := func(from ...string) string { return from[rng.IntN(len(from))] }
	key := func() string { return pick("a", "p:a", "p:b", "p:{c}*d", `p:\`) }
	value := func() string { return pick("", "v", "longer value", "\x00\xff\r\n") }
	number := func() string { return pick("-3", "-1", "0", "1", "2", "100", "x") }
	life := func() string { return pick("-1", "0", "900000", "9000000", "90000000000", "99999999999999999999", "x") }
	commands := []func() []string{
		func() []string { return []string{"GET", key()} },
		func() []string { return []string{"MGET", key(), key()} },
		func() []string { return []string{"GETRANGE", key(), number(), number()} },
		func() []string { return []string{"STRLEN", key()} },
		func() []string { return []string{"SET", key(), value()} },
		func() []string { return []string{"set", key(), value(), pick("PX", "EX"), life()} },
		func() []string { return []string{"SET", key(), value(), "EXAT", "99999999999"} },
		func() []string { return []string{"SET", key(), value(), pick("NX", "XX"), "PX", life()} },
		func() []string { return []string{"SET", key(), value(), pick("GET", "KEEPTTL", "NX", "WHAT")} },
		func() []string { return []string{"SET", key(), value(), "NX", pick("XX", "GET")} },
		func() []string { return []string{pick("SETEX", "PSETEX"), key(), "900000", value()} },
		func() []string { return []string{"MSET", key(), value(), key(), value()} },
		func() []string { return []string{pick("DEL", "UNLINK", "EXISTS", "TOUCH"), key(), key()} },
		func() []string { return []string{pick("PTTL", "TTL", "TYPE", "PERSIST"), key()} },
		func() []string {
			return []string{pick("EXPIRE", "PEXPIRE"), key(), pick("-1", "0", "900000", "9223372036854775000", "x")}
		},
		func() []string {
			return []string{"SCAN", "0", "COUNT", "1000", "MATCH", pick("*", "p:*", "?", `p:\{*\**`, `p:\\`, "p:a", "")}
		},
		func() []string { return []string{pick("DBSIZE", "PING", "GET", "SET", "MSET")} },
		func() []string { return []string{"SELECT", pick("0", "0", "0", "1", "99")} },
		func() []string { return []string{pick("FLUSHDB", "FLUSHALL", "DBSIZE", "DBSIZE", "DBSIZE")} },
	}
	answered := map[string]bool{}
	for i := range 4000 {
		if i%100 == 0 {
			p.setFull(i%500 == 400)
		}
		command := commands[rng.IntN(len(commands))]()
		if reply, err := p.do(t, command...); err == nil && reply != nil {
			answered[strings.ToUpper(command[0])] = true
		}
	}
	for _, name := range memory.CommandNames() {
		if !answered[name] && !slices.Contains(comparedElsewhere, name) {
			t.Errorf("%s was never compared with a real server", name)
		}
	}
}

// comparedElsewhere are the commands of TestHandshakeAsRedisDoes and TestScriptsInMemory.
var comparedElsewhere = []string{"AUTH", "CLIENT", "CLUSTER", "HELLO", "INFO", "QUIT", "ROLE", "EVAL", "EVALSHA"}

func TestHandshakeAsRedisDoes(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	for _, command := range []string{
		"AUTH default anything", "ROLE", "CLUSTER SLOTS", "HELLO 4", "PING text", "CLIENT GETNAME", "CLIENT SETNAME node", "CLIENT GETNAME",
		"CLIENT NO-EVICT ON", "CLIENT TRACKINGINFO", "CLIENT TRACKING ON BCAST PREFIX q:", "CLIENT TRACKINGINFO", "CLIENT TRACKING OFF",
	} {
		_, _ = p.do(t, strings.Fields(command)...)
	}
	var hello [2]map[string]any
	var info [2]string
	for i, s := range []*side{p.memory, p.original} {
		reply, err := s.do(t, s.commands, "HELLO", "3")
		testutil.Check(t, err)
		hello[i] = reply.(map[string]any)
		reply, err = s.do(t, s.commands, "INFO")
		testutil.Check(t, err)
		info[i] = strings.ReplaceAll(reply.(string), "server_mode:", "redis_mode:") // of Valkey
	}
	for field, got := range hello[0] {
		want, ok := hello[1][field]
		if !ok || slices.Contains([]string{"proto", "mode", "role"}, field) && got != want {
			t.Errorf("HELLO has %s %v; a real server %v", field, got, want)
		}
	}
	for line := range strings.Lines(info[0]) {
		if field, _, _ := strings.Cut(line, ":"); !strings.Contains(info[1], field) {
			t.Errorf("INFO has %q; a real server does not", field)
		}
	}
	_, _ = p.do(t, "PING")
	for _, s := range []*side{p.memory, p.original} {
		if reply, err := s.do(t, s.commands, "QUIT"); reply != "OK" {
			t.Errorf("%s: QUIT: %v, %v", s.name, reply, err)
		}
		if err := s.commands.Do(t.Context(), s.commands.B().Ping().Build()).Error(); err == nil {
			t.Errorf("%s answers after QUIT", s.name)
		}
	}
}

// Expiry is pushed, and INFO counts it.
func TestLivesEnd(t *testing.T) {
	t.Parallel()
	write := func(t *testing.T, s *side) {
		for _, command := range []string{"SET p:set v PX 30", "SET p:given v", "PEXPIRE p:given 30"} {
			_, err := s.do(t, s.commands, strings.Fields(command)...)
			testutil.Check(t, err)
		}
		if keys, _ := s.effects(t); !slices.Equal(keys, []string{"p:given", "p:set"}) {
			t.Fatalf("the writes push %q", keys)
		}
	}
	awaitExpiry := func(t *testing.T, s *side) {
		testutil.Eventually(t, "the expiries are pushed", func() bool { return len(s.pushed) >= 2 })
		if keys, _ := s.effects(t); !slices.Equal(keys, []string{"p:given", "p:set"}) {
			t.Errorf("the expiries push %q", keys)
		}
		if n, err := s.do(t, s.commands, "EXISTS", "p:set", "p:given"); n != int64(0) || err != nil {
			t.Errorf("%v keys are left, %v", n, err)
		}
		info, _ := s.do(t, s.commands, "INFO")
		if text := info.(string); !strings.Contains(text, "rdb_changes_since_last_save:3\r") {
			t.Errorf("INFO does not count 3 changes:\n%s", text)
		}
	}
	t.Run("memory", func(t *testing.T) {
		virtualtime.Test(t, func(t *testing.T) {
			t.Cleanup(func() { time.Sleep(time.Minute) }) // rueidis has a goroutine that sleeps after Close
			server := memory.New()
			t.Cleanup(server.Close)
			s := connect(t, "memory", server.NewRoute().Option())
			write(t, s)
			awaitExpiry(t, s)
		})
	})
	t.Run("real", func(t *testing.T) {
		server := redistest.Start(t, redistest.Config{})
		s := connect(t, "real", server.ClientOption())
		server.Do(t, "DEBUG", "SET-ACTIVE-EXPIRE", "0") // a server that is held up sends one push for a write and its expiry
		write(t, s)
		server.Do(t, "DEBUG", "SET-ACTIVE-EXPIRE", "1")
		awaitExpiry(t, s)
	})
}

// What it does not know is refused with the way out.
func TestRefuses(t *testing.T) {
	t.Parallel()
	server := memory.New()
	conn, err := server.Dial()
	if err != nil {
		t.Fatal(err)
	}
	ask := func(text string) string {
		t.Helper()
		if _, err := conn.Write([]byte(text)); err != nil {
			t.Fatal(err)
		}
		answer := make([]byte, 1000)
		n, err := conn.Read(answer)
		if err != nil {
			t.Fatal(err)
		}
		return string(answer[:n])
	}
	command := func(args ...string) string { return string(resp.AppendCommand(nil, args...)) }
	server.Disable("role", "CLIENT ID")
	for _, test := range [][2]string{
		{command("HSET", "h", "f", "v"), "-ERR unknown command 'HSET': this Redis is in the memory of the process and knows AUTH "},
		{command("no\r\nline"), `'no\r\nline'`},
		{command("HELLO", "4"), "-NOPROTO"},
		{command("EVAL", "return 1", "0"), "runs the scripts of nearcache alone"},
		{command("EVAL", lua.Touch+" ", "1", "k", "a", "1"), "runs the scripts of nearcache alone"},
		{command("EVAL", lua.ReplaceDue, "1", "k", "a", "b", "1"), "takes one key and 4 arguments"},
		{command("ROLE"), "-ERR unknown command 'ROLE'"},
		{command("CLIENT", "id"), "-ERR unknown subcommand 'id'"},
		{command("CLIENT", "TRACKING", "ON", "OPTIN"), "set DisableCache"},
		{command("CLIENT", "KILL"), "unknown subcommand"},
		{command("CLUSTER", "SLOTS"), "cluster support disabled"},
		{command("GET", "nothing"), "$-1\r\n"}, // RESP2, until HELLO says otherwise
		{"GET / HTTP/1.1\r\n", "-ERR Protocol error"},
	} {
		if answer := ask(test[0]); !strings.Contains(answer, test[1]) || strings.Count(answer, "\r\n") != 1 {
			t.Errorf("%q is answered with %q; want %q", test[0], answer, test[1])
		}
	}
	if n, err := conn.Read(make([]byte, 1)); err == nil {
		t.Errorf("%d more bytes after what is no command", n)
	}
	server.Close()
	if _, err := server.Dial(); err == nil {
		t.Error("a closed server takes connections")
	}
}
