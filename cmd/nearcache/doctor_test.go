package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/forward"
	"github.com/go-nearcache/nearcache/internal/testenv/ports"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/serverless"
	"github.com/go-nearcache/nearcache/internal/wire/secret"
	"github.com/go-nearcache/nearcache/mirror"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// wide is the environment of the examples.
var wide = environment{"COLUMNS": "130"}

func TestDoctorOfAGoodServer(t *testing.T) {
	s, names := start(t, redistest.Config{})
	arguments := []string{"doctor", "redis://" + s.Addr(), "-prefix", "user:"}
	code, out, errors := called(t, bounded(t), wide, arguments...)
	if code != exitFine {
		t.Errorf("exit code %d: %s", code, errors)
	}
	shows(t, "doctor-good", out, names, arguments...)
	if strings.Contains(out, "\x1b") {
		t.Error("colours without a terminal")
	}
}

func TestDoctorNotesAPatternAsPrefix(t *testing.T) {
	s, _ := start(t, redistest.Config{})
	for prefix, noted := range map[string]bool{"user:*": true, "a*b:": false} {
		code, out, _ := called(t, bounded(t), nil, "doctor", "redis://"+s.Addr(), "-prefix", prefix)
		if code != exitFine || strings.Contains(out, "not a pattern") != noted {
			t.Errorf("-prefix %s: exit code %d:\n%s", prefix, code, out)
		}
	}
}

func TestCommandsSayThatAListIsOnePrefix(t *testing.T) {
	s, _ := start(t, redistest.Config{})
	url := "redis://" + s.Addr()
	code, out, _ := called(t, bounded(t), nil, "doctor", url, "-prefix", "a:,b:")
	says(t, out, `"a:,b:" is one prefix`, "repeat -prefix")
	if code != exitFine {
		t.Errorf("exit code %d, although a prefix may contain a comma", code)
	}
	_, out, _ = called(t, bounded(t), nil, "doctor", url, "-prefix", "a:", "-prefix", "b:")
	if strings.Contains(out, "is one prefix") {
		t.Errorf("a repeated flag has a note:\n%s", out)
	}

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for _, command := range []string{"watch", "prefixes"} {
		_, _, errors := called(t, ended, nil, command, url, "-prefix", "a:,b:")
		says(t, errors, `"a:,b:" is one prefix`)
	}
}

func TestCommandsThatTrackWarnOfAPatternAsPrefix(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	s, _ := start(t, redistest.Config{})
	for _, command := range []string{"watch", "prefixes"} {
		_, _, errors := called(t, ended, nil, command, "redis://"+s.Addr(), "-prefix", "user:*")
		says(t, errors, `"user:*"`, "not a pattern")
	}
}

// Doctor runs against production, so its keys must not appear as data there.
func TestMirrorsIgnoreTheKeysOfDoctor(t *testing.T) {
	s, _ := start(t, redistest.Config{Settings: []string{`rename-command DEL ""`}}) // so that the keys stay
	f := startFleet(t, s, 1)
	ctx := bounded(t)
	users, err := mirror.New(ctx, f.clients[0], mirror.Config[string]{Name: "all users", Prefix: "user:", Codec: nearcache.String()})
	check(t, err)
	_, out, _ := called(t, ctx, nil, "doctor", "redis://"+s.Addr(), "-prefix", "user:")
	if keys := s.Do(t, "KEYS", "user:"+doctorKeys+"*"); !strings.Contains(keys.String(), doctorKeys) {
		t.Fatalf("doctor left no key:\n%s", out)
	}
	f.fence(t)
	if n, err := users.Len(ctx); n != 0 || err != nil {
		t.Errorf("the mirror has %d items: %v", n, err)
	}
}

// The rule that doctor shows is all that the user lacks.
func TestDoctorOfAUserWithoutRights(t *testing.T) {
	s, _ := start(t, redistest.Config{Users: []string{"node on >hunter2 +get"}})
	arguments := []string{"doctor", "redis://node@" + s.Addr(), "-prefix", "user:", "-prefix", "my product:"}
	env := environment{"COLUMNS": "130", "REDISCLI_AUTH": "hunter2"}
	code, out, errors := called(t, bounded(t), env, arguments...)
	if code != exitProblem {
		t.Errorf("exit code %d: %s", code, errors)
	}
	says(t, out, "problem  ACL", "+client|tracking +role +pttl", "~user:* ~my?product:*")
	rule := regexp.MustCompile(`redis> (ACL SETUSER .*)`).FindStringSubmatch(out)
	if rule == nil {
		t.Fatalf("there is no rule in:\n%s", out)
	}
	s.Do(t, words(rule[1])...)
	if code, out, _ := called(t, bounded(t), env, arguments...); code != exitFine {
		t.Errorf("after %s:\n%s", rule[1], out)
	}
}

func TestDoctorSaysWhenTheACLNeedsTheList(t *testing.T) {
	s, _ := start(t, redistest.Config{Users: []string{"some on >hunter2 ~user:* +@all", "all on >hunter2 ~* +@all"}})
	env := environment{"COLUMNS": "500", "REDISCLI_AUTH": "hunter2"}
	for _, test := range []struct {
		user      string
		flags     []string
		code      int
		needsList bool
	}{
		{"some", nil, exitProblem, true},
		{"some", []string{"-prefix", "user:"}, exitFine, true},
		{"all", nil, exitFine, false},
		{"all", []string{"-prefix", "user:"}, exitFine, false},
	} {
		arguments := append([]string{"doctor", "redis://" + test.user + "@" + s.Addr()}, test.flags...)
		code, out, _ := called(t, bounded(t), env, arguments...)
		if code != test.code || strings.Contains(out, "must set Options.Prefixes") != test.needsList {
			t.Errorf("%q: exit code %d:\n%s", arguments, code, out)
		}
	}
}

func TestDoctorOfAUserWithoutDangerousCommands(t *testing.T) {
	s, _ := start(t, redistest.Config{Users: []string{"node on >hunter2 ~* +@all -@dangerous"}})
	if !s.Version().AtLeast(7, 0) {
		s.Do(t, "ACL", "SETUSER", "node", "+client") // Redis 6.2 counts it as dangerous
	}
	code, out, _ := called(t, bounded(t), environment{"COLUMNS": "130", "REDISCLI_AUTH": "hunter2"}, "doctor", "redis://node@"+s.Addr(), "-prefix", "user:")
	if code != exitFine || strings.Contains(out, "+role") || strings.Contains(out, "the server lacks") {
		t.Errorf("exit code %d: %s", code, out)
	}
	says(t, out, "ACL SETUSER node +info")
}

func TestDoctorOfAServerWithoutTracking(t *testing.T) {
	s, _ := start(t, redistest.Config{})
	code, out, _ := called(t, bounded(t), environment{"COLUMNS": "500"}, "doctor", "redis://"+serverless.Start(t, s.Addr()).Addr(), "-prefix", "user:")
	if code != exitProblem {
		t.Errorf("exit code %d: %s", code, out)
	}
	says(t, out, "Tracking: nearcache.RequireBus", "broadcast.NewRedisStreams")
}

// words splits a line as redis-cli does, as far as the tests need it.
func words(line string) (all []string) {
	for _, word := range regexp.MustCompile(`"[^"]*"|\S+`).FindAllString(line, -1) {
		all = append(all, strings.Trim(word, `"`))
	}
	return all
}

// Each right of the manual is tried. Taken from a user who has all others, it is the one that is named.
func TestDoctorNamesEachRight(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/servers.md")
	check(t, err)
	_, table, _ := strings.Cut(string(page), "\n## ACL permissions\n")
	table, _, _ = strings.Cut(table, "\nWith Sentinel")
	var documented []string
	for line := range strings.Lines(table) {
		if strings.HasPrefix(line, "| `") && !strings.Contains(line, "ReadNodeSelector") {
			first, _, _ := strings.Cut(strings.ReplaceAll(line, `\|`, "¦")[2:], "|")
			for _, name := range regexp.MustCompile(`\+([a-z¦-]+)`).FindAllStringSubmatch(first, -1) {
				documented = append(documented, strings.ReplaceAll(name[1], "¦", "|"))
			}
		}
	}
	slices.Sort(documented)
	documented = slices.DeleteFunc(slices.Compact(documented), func(name string) bool { return name == "mget" }) // in the table twice
	var tried []string
	for _, r := range rights {
		if r.name != "mget" {
			tried = append(tried, r.name)
		}
	}
	slices.Sort(tried)
	if !slices.Equal(documented, tried) {
		t.Errorf("docs/servers.md has the rights\n%q, and doctor tries\n%q", documented, tried)
	}

	s, _ := start(t, redistest.Config{})
	for _, r := range rights {
		if r.cluster || !s.Version().AtLeast(r.since[0], r.since[1]) {
			continue
		}
		rule := []string{"ACL", "SETUSER", "node", "reset", "on", ">hunter2", "~user:*"}
		for _, other := range rights {
			if other.name != r.name && s.Version().AtLeast(other.since[0], other.since[1]) {
				rule = append(rule, "+"+other.name)
			}
		}
		s.Do(t, rule...)
		code, out, _ := called(t, bounded(t), environment{"REDISCLI_AUTH": "hunter2"}, "doctor", "redis://node@"+s.Addr(), "-prefix", "user:", "-json")
		var got struct{ Findings []finding }
		check(t, json.Unmarshal([]byte(out), &got))
		i := slices.IndexFunc(got.Findings, func(f finding) bool { return f.Check == "rights" })
		if len(r.fallbacks) > 0 { // the user has the right to it
			if i < 0 || got.Findings[i].Level != fine || code != exitFine {
				t.Errorf("without %s: exit code %d: %s", r.name, code, out)
			}
		} else if want := "ACL SETUSER node +" + r.name; i < 0 || got.Findings[i].Level != r.level || !slices.Equal(got.Findings[i].Redis, []string{want}) || (code == exitProblem) != (r.level == problem) {
			t.Errorf("without %s: exit code %d: %s", r.name, code, out)
		}
	}
}

func TestDoctorOfACluster(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	arguments := []string{"doctor", "redis://" + cluster.Addresses()[0], "-prefix", "user:", "-prefix", "{one slot}:"}
	code, out, errors := called(t, bounded(t), nil, arguments...)
	if code != exitFine {
		t.Errorf("exit code %d: %s%s", code, out, errors)
	}
	says(t, out, cluster.Addresses()...)

	last := cluster.Nodes()[2]
	last.Do(t, "CONFIG", "SET", "min-replicas-to-write", "1")
	if code, out, _ = called(t, bounded(t), nil, arguments...); code != exitProblem {
		t.Errorf("one primary refuses writes: exit code %d", code)
	}
	says(t, out, "on "+last.Addr(), "NOREPLICAS")
}

// swallower starts a proxy that passes everything on but pushes.
func swallower(t *testing.T, s *redistest.Server) string {
	t.Helper()
	faults := nearcachetest.NewFaults(t)
	faults.DropPushes(1 << 30)
	proxy, err := forward.Options{Dial: func(address string) (net.Conn, error) {
		return faults.Dial(t.Context(), address, new(net.Dialer), nil)
	}}.New(s.Addr())
	check(t, err)
	t.Cleanup(proxy.Close)
	return proxy.Addr()
}

func TestDoctorOfAProxyThatSwallowsPushes(t *testing.T) {
	s, _ := start(t, redistest.Config{})
	address := swallower(t, s)
	arguments := []string{"doctor", "redis://" + address, "-prefix", "user:"}
	code, out, errors := called(t, bounded(t), nil, arguments...)
	if code != exitProblem {
		t.Errorf("exit code %d: %s", code, errors)
	}
	says(t, out, "nearcache.Open fails", "proxy")
}

func TestDoctorWhereNothingCanBeLookedAt(t *testing.T) {
	locked, _ := start(t, redistest.Config{Password: "right"})
	old, _ := start(t, redistest.Config{Settings: []string{`rename-command HELLO ""`}})
	authority, err := redistest.NewAuthority()
	check(t, err)
	secure, _ := start(t, redistest.Config{TLS: &redistest.TLSConfig{Authority: authority}})
	for _, test := range []struct {
		name, url string
		env       environment
		says      []string
	}{
		{"nobody listens", "redis://" + ports.ForTest(t).Addr(), nil, []string{"refused", "Start a server there"}},
		{"sentinels with TLS", "rediss://" + ports.ForTest(t).Addr() + "?master_set=main", nil, []string{"refused", "Sentinel.TLSConfig"}},
		{"no such socket", "unix://" + t.TempDir() + "/absent", nil, []string{"no such file"}},
		{"a wrong password", "redis://" + locked.Addr(), environment{"REDISCLI_AUTH": "hunter2"}, []string{"WRONGPASS", "user is default", "REDISCLI_AUTH"}},
		{"no password", "redis://" + locked.Addr(), nil, []string{"NOAUTH", "REDISCLI_AUTH"}},
		{"RESP2 only", "redis://" + old.Addr(), nil, []string{"HELLO", "RESP3"}},
		{"an authority that is not trusted", "rediss://" + secure.TLSAddr(), nil, []string{"certificate", "-cacert"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			code, out, errors := called(t, bounded(t), test.env, "doctor", test.url)
			if code != exitProblem {
				t.Errorf("exit code %d: %s", code, errors)
			}
			says(t, out, append(test.says, "1 problem.")...)
			// The other commands say the same, in their way.
			code, _, errors = called(t, bounded(t), test.env, "watch", test.url)
			if code != exitProblem {
				t.Errorf("watch: exit code %d", code)
			}
			says(t, errors, test.says[0])
		})
	}
}

func TestDoctorWithTLS(t *testing.T) {
	authority, err := redistest.NewAuthority()
	check(t, err)
	s, _ := start(t, redistest.Config{TLS: &redistest.TLSConfig{Authority: authority}})
	file := t.TempDir() + "/ca.pem"
	check(t, os.WriteFile(file, authority.PEM(), 0o600))
	if code, out, errors := called(t, bounded(t), nil, "doctor", "rediss://"+s.TLSAddr(), "-cacert", file); code != exitFine {
		t.Errorf("exit code %d: %s%s", code, out, errors)
	}
}

func TestDoctorOfSentinels(t *testing.T) {
	t.Parallel()
	s := redistest.StartSentinel(t, redistest.SentinelConfig{})
	url := "redis://" + s.Sentinels[0].Addr() + "?addr=" + s.Sentinels[1].Addr() + "&master_set="
	code, out, _ := called(t, bounded(t), nil, "doctor", url+redistest.SentinelMaster)
	if code != exitFine {
		t.Errorf("exit code %d", code)
	}
	says(t, out, s.Servers[0].Addr(), "nearcache.Open succeeded")
	code, out, _ = called(t, bounded(t), nil, "doctor", url+"another")
	if code != exitProblem {
		t.Errorf("another name: exit code %d", code)
	}
	says(t, out, `no primary "another"`, "master_set")
}

func TestDoctorOfAnAddressThatLeadsElsewhere(t *testing.T) {
	one, _ := start(t, redistest.Config{})
	two, _ := start(t, redistest.Config{})
	replica := redistest.StartReplica(t, one, redistest.Config{})
	name := redistest.StartName(t)
	for _, test := range []struct {
		leads []*redistest.Server
		says  string
	}{
		{[]*redistest.Server{one, two}, "leads to 2 primaries"},
		{[]*redistest.Server{replica}, "it is a replica"},
		{[]*redistest.Server{one, replica}, "to a primary and to replicas"},
	} {
		name.Lead(test.leads...)
		code, out, _ := called(t, bounded(t), nil, "doctor", "redis://"+name.Addr())
		if code != exitProblem {
			t.Errorf("exit code %d", code)
		}
		says(t, out, test.says)
	}
}

func TestDoctorNotesSnapshotsWithoutAOF(t *testing.T) {
	for _, c := range []struct {
		save, aof string
		noted     bool
	}{{"3600 1", "no", true}, {"3600 1", "yes", false}, {`""`, "no", false}} {
		s, _ := start(t, redistest.Config{Settings: []string{"save " + c.save, "appendonly " + c.aof}})
		code, out, _ := called(t, bounded(t), nil, "doctor", "redis://"+s.Addr())
		if code != exitFine || strings.Contains(out, "CONFIG SET appendonly yes") != c.noted {
			t.Errorf("%+v: exit code %d:\n%s", c, code, out)
		}
	}
}

func TestDoctorOfSettings(t *testing.T) {
	s, _ := start(t, redistest.Config{Settings: []string{"maxmemory 100mb", "maxmemory-policy noeviction", "timeout 2", "client-output-buffer-limit normal 32mb 8mb 10"}})
	code, out, _ := called(t, bounded(t), nil, "doctor", "redis://"+s.Addr())
	if code != exitProblem {
		t.Errorf("exit code %d", code)
	}
	says(t, out, "reaches 8.0 MB", "closed after 2 s", "volatile-lru")
	for _, line := range regexp.MustCompile(`redis> (CONFIG SET .*)`).FindAllStringSubmatch(out, -1) {
		s.Do(t, words(line[1])...)
	}
	_, out, _ = called(t, bounded(t), nil, "doctor", "redis://"+s.Addr())
	says(t, out, "policy noeviction", "Keep noeviction for mirrors, logins")
	s.Do(t, "CONFIG", "SET", "maxmemory-policy", "volatile-lru")
	if code, out, _ = called(t, bounded(t), nil, "doctor", "redis://"+s.Addr()); code != exitFine || !slices.Equal(notesOf(out), []string{"memory"}) {
		t.Errorf("after what it said was typed: exit code %d:\n%s", code, out)
	}
	says(t, out, "can evict logins", "a mirror's keys that have a TTL")
	s.Do(t, "CONFIG", "SET", "maxmemory-policy", "allkeys-lfu")
	_, out, _ = called(t, bounded(t), nil, "doctor", "redis://"+s.Addr())
	says(t, out, "CONFIG SET maxmemory-policy allkeys-lru")
}

// notesOf returns the names of the checks that doctor has rated "note".
func notesOf(out string) (checks []string) {
	for _, line := range regexp.MustCompile(`(?m)^ +note +(\w+)`).FindAllStringSubmatch(out, -1) {
		checks = append(checks, line[1])
	}
	return checks
}

func TestDoctorSaysWhichDataAnEvictingServerSuits(t *testing.T) {
	s, _ := start(t, redistest.Config{Settings: []string{"maxmemory 100mb"}})
	for policy, suits := range map[string]string{
		"allkeys-lru":    "right only for copies",
		"allkeys-lfu":    "right only for copies",
		"allkeys-random": "right only for copies",
		"volatile-lru":   "and for flags without a TTL",
		"volatile-ttl":   "and for flags without a TTL",
	} {
		s.Do(t, "CONFIG", "SET", "maxmemory-policy", policy)
		code, out, _ := called(t, bounded(t), nil, "doctor", "redis://"+s.Addr())
		if code != exitFine || !slices.Contains(notesOf(out), "memory") {
			t.Errorf("%s: exit code %d:\n%s", policy, code, out)
		}
		says(t, out, suits, "logins and carts on a server with noeviction")
	}

	s.Do(t, "CONFIG", "SET", "maxmemory", "0") // without a limit, no policy evicts
	if _, out, _ := called(t, bounded(t), nil, "doctor", "redis://"+s.Addr()); slices.Contains(notesOf(out), "memory") {
		t.Errorf("without a limit:\n%s", out)
	}
}

func TestDoctorOfAFullTrackingTable(t *testing.T) {
	s, _ := start(t, redistest.Config{Settings: []string{"tracking-table-max-keys 3"}})
	reader, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{s.Addr()}})
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	for _, key := range []string{"a", "b", "c"} {
		reader.DoCache(bounded(t), reader.B().Get().Key(key).Cache(), time.Minute)
	}
	const advice = "CONFIG SET tracking-table-max-keys 6"
	_, out, _ := called(t, bounded(t), nil, "doctor", "redis://"+s.Addr())
	says(t, out, "holds 3 keys of 3", advice)
	s.Do(t, words(advice)...)
	_, out, _ = called(t, bounded(t), nil, "doctor", "redis://"+s.Addr())
	if strings.Contains(out, "tracking-table-max-keys") {
		t.Errorf("after the advice was taken:\n%s", out)
	}

	for setting, value := range map[string]string{"tracking-table-max-keys": "3", "maxmemory": "100mb", "maxmemory-policy": "volatile-lru"} {
		s.Do(t, "CONFIG", "SET", setting, value)
	}
	_, out, _ = called(t, bounded(t), nil, "doctor", "redis://"+s.Addr())
	says(t, out, "a larger table can evict items")
	if strings.Contains(out, advice) {
		t.Errorf("the command would evict keys:\n%s", out)
	}
}

// A server that outgrows its container is killed, and loses what only it holds.
func TestDoctorPrintsNoLargerMemoryLimit(t *testing.T) {
	s, _ := start(t, redistest.Config{Settings: []string{"maxmemory 100mb", "maxmemory-policy volatile-lru"}})
	s.Do(t, "SETRANGE", "large", "95000000", "x")
	_, out, _ := called(t, bounded(t), nil, "doctor", "redis://"+s.Addr())
	says(t, out, "nearly full", "as far as the host or container has free memory")
	if strings.Contains(out, "CONFIG SET maxmemory ") {
		t.Errorf("doctor has guessed a limit:\n%s", out)
	}
}

func TestDoctorSaysWhetherTheUserMayUsePubSub(t *testing.T) {
	s, _ := start(t, redistest.Config{})
	for rules, want := range map[string]string{
		"resetchannels &nearcache:bus:*": "the user node may publish and subscribe",
		"resetchannels &other:*":         "the user node cannot publish and subscribe: NOPERM",
		"allchannels -publish":           "'publish' command",
		"allchannels -subscribe":         "'subscribe' command",
	} {
		s.Do(t, words("ACL SETUSER node reset on >hunter2 ~* +@all "+rules)...)
		code, out, _ := called(t, bounded(t), environment{"REDISCLI_AUTH": "hunter2"}, "doctor", "redis://node@"+s.Addr())
		says(t, out, want)
		if code != exitFine {
			t.Errorf("%s: exit code %d, although few services need Pub/Sub", rules, code)
		}
	}
}

func TestDoctorAdvisesALimitForFrozenNodes(t *testing.T) {
	s, _ := start(t, redistest.Config{Settings: []string{"maxmemory 100mb", "maxmemory-policy allkeys-lru"}})
	code, out, _ := called(t, bounded(t), nil, "doctor", "redis://"+s.Addr())
	advice := regexp.MustCompile(`CONFIG SET (maxmemory-clients 10%|client-output-buffer-limit "normal 1048576 0 0")`).FindString(out)
	if code != exitFine || advice == "" {
		t.Fatalf("exit code %d:\n%s", code, out)
	}
	s.Do(t, words(advice)...)
	if code, out, _ = called(t, bounded(t), nil, "doctor", "redis://"+s.Addr()); code != exitFine || strings.Contains(out, "frozen") {
		t.Errorf("after the advice was taken: exit code %d:\n%s", code, out)
	}
}

func TestNameAloneBeforeTheHost(t *testing.T) {
	open, _ := start(t, redistest.Config{Users: []string{"ada on nopass ~* +@all"}})
	locked, _ := start(t, redistest.Config{Password: "hunter2", Users: []string{"ada on nopass ~* +@all", "bea on >other ~* +@all"}})
	for _, test := range []struct{ url, password, user string }{
		{"redis://hunter2@" + locked.Addr(), "", "default"},
		{"redis://bea@" + locked.Addr(), "other", "bea"},
		{"redis://ada@" + locked.Addr(), "", "ada"},
		{"redis://ada@" + open.Addr(), "", "ada"},
	} {
		var out strings.Builder
		code := run(bounded(t), []string{"doctor", test.url}, func(name string) string { return environment{"REDISCLI_AUTH": test.password}[name] }, &out, &out)
		if code != exitFine || strings.Contains(out.String(), "hunter2") || strings.Contains(out.String(), "USER:@HOST") != (test.user == "ada") {
			t.Errorf("%s: exit code %d:\n%s", test.url, code, &out)
		}
		says(t, out.String(), "the user "+test.user+" has")
	}
	if log := locked.Do(t, "ACL", "LOG"); strings.Contains(log.String(), "hunter2") {
		t.Errorf("the password was sent as a user name: %s", log.String())
	}
}

func TestDoctorAdvisesOnCertificates(t *testing.T) {
	authority, err := redistest.NewAuthority()
	check(t, err)
	s, _ := start(t, redistest.Config{TLS: &redistest.TLSConfig{Authority: authority, Mutual: true}})
	file := t.TempDir() + "/ca.pem"
	check(t, os.WriteFile(file, authority.PEM(), 0o600))
	_, out, _ := called(t, bounded(t), nil, "doctor", "rediss://"+strings.Replace(s.TLSAddr(), "127.0.0.1", "localhost", 1), "-cacert", file)
	says(t, out, "certificate for the first host")

	// A real server may reset the connection before its alert is read.
	e := &examination{report: &report{json: true}, target: &target{secrets: new(secret.Keeper)}}
	for want, failure := range map[string]error{
		"-cert FILE -key FILE":             &net.OpError{Op: "remote error", Err: tls.AlertError(116)},
		"Replace the server's certificate": &tls.CertificateVerificationError{Err: x509.CertificateInvalidError{Reason: x509.Expired}},
	} {
		e.unreachable(bounded(t), s.TLSAddr(), failure)
		says(t, e.findings[len(e.findings)-1].Text, want)
	}
}

// Valkey 9.2 removes the registrations of closed connections in the background, at times that a test cannot choose. So
// these readers stay connected, and only end their tracking. INFO then shows the same as after a close.
func TestDoctorCountsTheReadersOfClosedConnections(t *testing.T) {
	s, _ := start(t, redistest.Config{})
	for range 20 {
		reader, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{s.Addr()}, PipelineMultiplex: -1})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(reader.Close)
		reader.DoCache(bounded(t), reader.B().Get().Key("a").Cache(), time.Minute)
		if err := reader.Do(bounded(t), reader.B().ClientTracking().Off().Build()).Error(); err != nil {
			t.Fatal(err)
		}
	}
	_, out, _ := called(t, bounded(t), nil, "doctor", "redis://"+s.Addr())
	says(t, out, "20 registrations (tracking_total_items)", "1.2 kB", "closed connections")
}

func TestDoctorSaysThatEvictionsLimitFailSafe(t *testing.T) {
	s, _ := start(t, redistest.Config{Settings: []string{"maxmemory-policy allkeys-lru"}})
	if _, out, _ := called(t, bounded(t), nil, "doctor", "redis://"+s.Addr()); strings.Contains(out, "FailSafe") {
		t.Errorf("before any eviction:\n%s", out)
	}
	s.Do(t, "SET", "evicted", "v")
	s.Do(t, "CONFIG", "SET", "maxmemory", "1")
	s.Do(t, "CONFIG", "SET", "maxmemory", "0")
	_, out, _ := called(t, bounded(t), nil, "doctor", "redis://"+s.Addr())
	says(t, out, "FailSafe serves no expired item", "Raise maxmemory")
}
