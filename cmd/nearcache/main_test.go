package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/ports"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

var update = flag.Bool("update", false, "rewrite the examples of output in testdata/examples.md and in the manual")

// commandVariable makes the test binary the command itself.
const commandVariable = "NEARCACHE_TEST_COMMAND"

func TestMain(m *testing.M) {
	if os.Getenv(commandVariable) != "" {
		main()
	}
	testutil.Parallel(5)
	leakcheck.Main(m)
}

// longWait ends the wait for what has to happen. No test passes by its end.
const longWait = 2 * time.Minute

var check, eventually = testutil.Check, testutil.Eventually

func bounded(t testing.TB) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), longWait)
	t.Cleanup(cancel)
	return ctx
}

// environment is what a command finds in its environment.
type environment map[string]string

// called runs a command in this process. Whatever it was given as a password must not come out.
func called(t testing.TB, ctx context.Context, env environment, arguments ...string) (code int, out, errors string) { //nolint:revive // t comes first in tests
	t.Helper()
	var stdout, stderr bytes.Buffer
	code = run(ctx, arguments, func(name string) string { return env[name] }, &stdout, &stderr)
	for name, value := range env {
		if strings.Contains(name, "AUTH") || strings.Contains(name, "PASSWORD") {
			if strings.Contains(stdout.String()+stderr.String(), value) {
				t.Errorf("%s is out: %s%s", name, &stdout, &stderr)
			}
		}
	}
	return code, stdout.String(), stderr.String()
}

// says reports each of the words that a text should have and has not.
func says(t testing.TB, text string, words ...string) {
	t.Helper()
	for _, word := range words {
		if !strings.Contains(text, word) {
			t.Errorf("there is no %q in:\n%s", word, text)
		}
	}
}

// examplesInUse keeps parallel tests from overwriting each other's examples with -update.
var examplesInUse sync.Mutex

// shows compares a command's output with the example of that name, in testdata/examples.md or on a page of the manual.
// It ignores the parts that differ between runs. The flag -update rewrites the example.
func shows(t *testing.T, name, out string, addresses map[string]string, arguments ...string) {
	t.Helper()
	text := "$ nearcache " + strings.Join(arguments, " ") + "\n" + out
	for real, shown := range addresses {
		text = strings.ReplaceAll(text, real, shown)
	}
	examplesInUse.Lock()
	defer examplesInUse.Unlock()
	manual, err := filepath.Glob("../../docs/*.md")
	check(t, err)
	begin, end := "<!-- example "+name+" -->\n```console\n", "```\n"
	for _, file := range append([]string{"testdata/examples.md"}, manual...) {
		page, err := os.ReadFile(file)
		check(t, err)
		before, rest, _ := strings.Cut(string(page), begin)
		example, after, found := strings.Cut(rest, end)
		switch {
		case !found:
			continue
		case *update:
			check(t, os.WriteFile(file, []byte(before+begin+text+end+after), 0o644))
		case steady(text) != steady(example):
			t.Errorf("it shows:\n%s\nwant, as in %s:\n%s", text, file, example)
		}
		return
	}
	t.Fatalf("no page has the example %s", name)
}

var variable = []struct {
	pattern *regexp.Regexp
	steady  string
}{
	{regexp.MustCompile(` \+client\|setinfo|, client\|setinfo`), ""}, // which only some servers have
	{regexp.MustCompile(`(?m)(  +<?\d[\d,.]*( %)?)+$`), " NUMBERS"},  // the columns of a table
	{regexp.MustCompile(`\s+`), " "},                                 // lines are broken elsewhere when numbers have other lengths
	{regexp.MustCompile(`(redis|valkey) \d+\.\d+\.\d+`), "VERSION"},
	{regexp.MustCompile(`\b(\d+h)?(\d+m)?\d+(\.\d+)?(µs|ms|s)\b`), "TIME"},
	{regexp.MustCompile(`\b\d+(\.\d+)? [kMG]?B\b`), "SIZE"},
	{regexp.MustCompile(`\b\d\d:\d\d:\d\d\.\d{3}\b`), "CLOCK"},
	{regexp.MustCompile(`\b[\d,]+ changes?\b`), "CHANGES"},
	{regexp.MustCompile(`\b\d+ clients? connected`), "CLIENTS"},
	{regexp.MustCompile(`\bmedian of \d+`), "SAMPLES"}, // fewer on a slow machine
}

func steady(text string) string {
	for _, v := range variable {
		text = v.pattern.ReplaceAllString(text, v.steady)
	}
	return text
}

// A password comes out of no argument and no variable, in whatever place and spelling it went in.
func TestNoOutputHasAPassword(t *testing.T) {
	const password = "Hunter2Hunter2"
	locked, _ := start(t, redistest.Config{Password: "right"})
	old, _ := start(t, redistest.Config{Settings: []string{`rename-command HELLO ""`}}) // its errors repeat the arguments
	echo := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, basic, _ := r.BasicAuth()
		http.Error(w, fmt.Sprint(r.URL, r.Header["Authorization"], basic), http.StatusForbidden)
	}))
	fill := strings.NewReplacer("PW", password, "LOCKED", locked.Addr(), "OLD", old.Addr(), "ECHO", echo+"/nearcache").Replace
	try := func(env environment, arguments ...string) {
		t.Helper()
		for name, value := range env {
			env[name] = fill(value)
		}
		code, out, errors := called(t, bounded(t), env, lists.Map(arguments, fill)...)
		if all := strings.ToLower(out + errors); code == exitFine || strings.Contains(all, "hunter2") {
			t.Errorf("%q with %q: exit code %d:\n%s%s", arguments, env, code, out, errors)
		}
	}
	for _, url := range []string{
		"redis://:PW@LOCKED", "redis://PW@LOCKED", " REDIS://ada:PW@LOCKED\n", "redis://LOCKED?password=PW", "redis://ada:1/PW@LOCKED", "LOCKED,password=PW",
		"http://ada:PW@LOCKED", "redis://:PW@OLD", "redis://:" + strings.Repeat("PW", 20) + "@OLD", "redis://:PW%0APW@OLD",
	} {
		try(environment{"REDIS_URL": url}, "doctor", "-json")
		try(environment{"REDISCLI_AUTH": "wrong!"}, "doctor", url)
		for _, arguments := range []string{
			"URL", "help URL", "doctor URL", "watch URL", "prefixes URL", "doctor -URL", "doctor ---URL", "doctor -json=URL", "watch -for URL", "top -n URL",
			"top URL", "top -nodes URL/\x7f",
		} {
			try(nil, lists.Map(strings.Fields(arguments), strings.NewReplacer("URL", url).Replace)...)
		}
		for _, flag := range []string{"-prefix", "-cacert", "-cert", "-key"} {
			try(environment{"REDIS_URL": "rediss://LOCKED?dial_timeout=1ms"}, "doctor", flag, url, flag, url)
		}
		try(nil, "explain", url, "-nodes", "http://ECHO")
		try(nil, "explain", "key", "-cache", url, "-nodes", "http://ECHO")
	}
	for _, arguments := range []string{
		"doctor redis://PW:@LOCKED", "doctor redis://PW:ada@LOCKED", "doctor redis://ada:PWLOCKED", "prefixes redis://:PW:LOCKED",
		"--pass=PW doctor", "doctor redis://LOCKED PW", "doctor redis://LOCKED -aPW", "doctor redis://LOCKED -a PW",
		"top -nodes http://ada:PW@ECHO", "top -nodes http://PW@ECHO", "top -nodes http://ECHO?token=PW", "top -nodes http://ECHO/PW@ECHO,http://ECHO",
	} {
		try(nil, strings.Fields(arguments)...)
	}
	try(environment{"NEARCACHE_AUTHORIZATION": "Bearer PW\n"}, "top", "-nodes", "http://ECHO")
	try(environment{"NEARCACHE_SENTINEL_PASSWORD": "PW"}, "doctor", "redis://OLD?master_set=main")
}

func TestWrongUse(t *testing.T) {
	nobody := ports.ForTest(t).Addr()
	for _, test := range []struct {
		arguments string // with AT for an address
		says      []string
	}{
		{"", []string{"nearcache doctor"}},
		{"docter redis://AT", []string{"unknown command docter", "nearcache doctor"}},
		{"doctor", []string{"redis://HOST:PORT", "REDIS_URL"}},
		{"doctor AT", []string{"must begin with redis://"}},
		{"doctor redis://AT -nonsense", []string{"-nonsense", "nearcache help doctor"}},
		{"doctor redis://AT -prefix user: -prefix user:a", []string{"user:a", "drop"}},
		{"doctor redis://AT -cacert absent.pem", []string{"rediss://"}},
		{"doctor rediss://AT -cacert absent.pem", []string{"absent.pem"}},
		{"watch redis://AT -for -1s", []string{"-for", "positive"}},
		{"watch redis://AT -for soon", []string{"soon"}},
		{"watch redis://AT -prefix user: -prefix user:", []string{"twice"}},
		{"prefixes redis://AT -for 0s", []string{"-for", "positive"}},
		{"prefixes redis://AT -nodes AT", []string{"http://"}},
		{"explain", []string{"-nodes http://"}},
		{"explain user:42", []string{"-nodes http://"}},
		{"explain user:42 -nodes user:hunter2@AT", []string{"http://"}},
		{"explain user:42 user:43 -nodes http://AT", []string{"one key"}},
		{"top", []string{"-nodes http://"}},
		{"top -nodes http://AT -n 0", []string{"-n"}},
		{"top -nodes http://AT -for 1h", []string{"-for", "30s"}},
	} {
		t.Run(test.arguments, func(t *testing.T) {
			code, out, errors := called(t, bounded(t), nil, strings.Fields(strings.ReplaceAll(test.arguments, "AT", nobody))...)
			if code != exitWrongUse || out != "" {
				t.Errorf("exit code %d, output %q", code, out)
			}
			says(t, errors, test.says...)
			if strings.Contains(errors, "hunter2") {
				t.Errorf("the password is out: %s", errors)
			}
		})
	}
}

func TestHelp(t *testing.T) {
	for _, arguments := range []string{"help", "-h", "help doctor", "doctor -h", "explain --help", "version"} {
		code, out, errors := called(t, bounded(t), nil, strings.Fields(arguments)...)
		if code != exitFine || errors != "" || !strings.HasPrefix(out, "nearcache") {
			t.Errorf("%s: exit code %d, %q, %q", arguments, code, out, errors)
		}
	}
}

func TestHelpNamesTheEnvironmentOfEachCommand(t *testing.T) {
	const redis, nodes = "REDISCLI_AUTH", "NEARCACHE_AUTHORIZATION"
	for name, want := range map[string][]string{
		"doctor": {redis}, "prefixes": {redis, nodes}, "watch": {redis}, "explain": {nodes}, "top": {nodes},
	} {
		_, out, _ := called(t, bounded(t), nil, "help", name)
		says(t, out, append(want, "-json", "NO_COLOR", "COLUMNS", "Exit codes")...)
	}
}

func TestCleanTextDoesNothingToATerminal(t *testing.T) {
	for text, want := range map[string]string{
		"user:42 é 日本":      "user:42 é 日本",
		"\x1b[2Jgone\r\n\a": `\x1b[2Jgone\r\n\a`,
		"\xff\u202etxt":     `\xff\u202etxt`,
	} {
		if got := clean(text); got != want {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
}

// start starts a server, and returns what examples call its address.
func start(t *testing.T, config redistest.Config) (*redistest.Server, map[string]string) {
	t.Helper()
	s := redistest.Start(t, config)
	return s, map[string]string{s.Addr(): "127.0.0.1:6379"}
}
