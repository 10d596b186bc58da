package harness

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// Rights reads the first table of docs/servers.md#acl-permissions: what a user needs, and what it may do without.
// What is for clusters is left out.
func Rights(t *testing.T) (needed, optional []string) {
	t.Helper()
	page, err := os.ReadFile("../../../docs/servers.md")
	Check(t, err)
	_, section, _ := strings.Cut(string(page), "\n## ACL permissions\n")
	section, _, _ = strings.Cut(section, "\n#")
	for line := range strings.Lines(section) {
		if !strings.HasPrefix(line, "| `") || strings.Contains(line, "cluster") {
			continue
		}
		cells := strings.Split(strings.ReplaceAll(line, `\|`, "¦"), "|")
		list := &needed
		if strings.Contains(cells[3], "Optional") {
			list = &optional
		}
		for _, right := range regexp.MustCompile(`\+[a-z¦-]+`).FindAllString(cells[1], -1) {
			*list = append(*list, strings.ReplaceAll(right, "¦", "|"))
		}
	}
	if len(needed) < 10 || len(optional) < 2 {
		t.Fatalf("the table has %q and %q", needed, optional)
	}
	return needed, optional
}

// AsLeast returns the options of a user who has exactly these rights.
func AsLeast(t *testing.T, server *redistest.Server, rights []string, keys string) nearcache.Options {
	t.Helper()
	server.Do(t, "SCRIPT", "FLUSH")
	server.Do(t, append([]string{"ACL", "SETUSER", "least", "reset", "on", ">secret", "resetchannels", keys}, rights...)...)
	options := OptionsAt(server.Addr())
	options.Redis.Username, options.Redis.Password = "least", "secret"
	options.RemoteTimeout = 2 * time.Second
	options.Redis.Dialer.KeepAlive = 50 * time.Millisecond // rueidis sends a PING on what was idle for so long
	options.Canary = 50 * time.Millisecond
	options.Verify = nearcache.Verify{SampleRate: 1, MaxPerSecond: 1000}
	return options
}
