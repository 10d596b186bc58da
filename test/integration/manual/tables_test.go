package manual_test

import (
	"fmt"
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// The metrics of the semantic conventions have no literal in the code. The package comment of telemetry lists them, and
// telemetry/sdktest checks that list against a real SDK.
func TestMetricTables(t *testing.T) {
	t.Parallel()
	recorded := matches(`(?m)^//\t((?:db|messaging)\.[a-z.]+)\s+(?:counter|histogram)`, read(t, "telemetry/doc.go"))
	for _, name := range productFiles(t) {
		if path.Dir(name) == "telemetry" {
			recorded = append(recorded, matches(`(?:[cC]ounter|[gG]auge|[hH]istogram)\("([a-z._]+)"`, read(t, name))...)
		}
	}
	sameNames(t, "docs/observability.md", entries(section(t, "docs/observability.md", "Metrics")), recorded)
}

func TestErrorTable(t *testing.T) {
	t.Parallel()
	var exported []string
	for _, name := range productFiles(t) {
		if path.Dir(name) == "." {
			source := read(t, name)
			exported = slices.Concat(exported, matches(`(?m)^(?:\t|var )(Err\w+) +=`, source), matches(`(?m)^type ([A-Z]\w*Error) `, source))
		}
	}
	page := read(t, "docs/errors.md")
	for _, name := range exported {
		if !strings.Contains(page, "`"+name+"`") {
			t.Errorf("docs/errors.md does not explain %s", name)
		}
	}
	for _, name := range matches("`(Err\\w+|\\w+Error)`", page) {
		if !slices.Contains(exported, name) {
			t.Errorf("docs/errors.md explains %s, which the package does not export", name)
		}
	}
}

func sameNames(t *testing.T, page string, documented map[string]string, actual []string) {
	t.Helper()
	for _, name := range actual {
		if _, ok := documented[name]; !ok {
			t.Errorf("%s has no row for %s", page, name)
		}
	}
	for name := range documented {
		if !slices.Contains(actual, name) {
			t.Errorf("%s has a row for %s, which the code does not know", page, name)
		}
	}
}

// listedVersions returns the versions in a table of products, by their names in scripts/matrix. That script calls each
// product's last version "newest".
func listedVersions(table string) map[string]string {
	names := make(map[string]string)
	for _, row := range matches(`(?m)^\| (\w+ \| [\d., ]+) \|$`, table) {
		product, list, _ := strings.Cut(strings.ToLower(row), " | ")
		versions := strings.Split(list, ", ")
		versions[len(versions)-1] = "newest"
		for _, version := range versions {
			names[product+"-"+version] = row
		}
	}
	return names
}

func TestVersionTable(t *testing.T) {
	t.Parallel()
	versions := section(t, "docs/servers.md", "Versions")
	list := exec.Command("scripts/matrix")
	list.Dir = root
	list.Env = append(list.Environ(), "VERSIONS=list")
	output, err := list.Output()
	check(t, err)
	tested := strings.Fields(string(output))
	sameNames(t, "docs/servers.md", listedVersions(versions), tested)

	oldest := strings.TrimPrefix(tested[0], "redis-")
	product := productFiles(t)
	for _, name := range slices.Concat(product, files(t, ".md")) {
		for _, required := range matches(`Redis ([\d.]+) or later`, read(t, name)) {
			if required != oldest {
				t.Errorf("%s asks for Redis %s or later, but the oldest tested version is %s", name, required, oldest)
			}
		}
	}

	var special []string
	for _, name := range product {
		special = append(special, matches(`(?:\bolder\(|\breply\.AtLeast\(\S+, )([1-9]\d*, \d+)`, read(t, name))...)
	}
	if len(special) == 0 {
		t.Error("no code compares server versions: does the test still know how that is written?")
	}
	for _, comparison := range special {
		if version := strings.Join(matches(`(\d+)`, comparison), "."); !strings.Contains(versions, "**Redis "+version+"**") {
			t.Errorf("the code treats Redis %s specially, and docs/servers.md does not say how it differs", version)
		}
	}
}

// A line of the manual that says "from Redis 7.4 or Valkey 9.0" is meant only for those versions and later ones. Without
// a version of Valkey, it is meant for Valkey if that includes the version of Redis: Valkey began as Redis 7.2.
func TestServerAcceptsTheACLRules(t *testing.T) {
	t.Parallel()
	group := redistest.StartSentinel(t, redistest.SentinelConfig{})
	version := group.Servers[0].Version()
	isMeant := func(line string) bool {
		var major, minor int
		if since := matches(`or Valkey (\d+\.\d+)`, line); version.Valkey && len(since) > 0 {
			_, _ = fmt.Sscanf(since[0], "%d.%d", &major, &minor)
		} else if since := matches(`[fF]rom Redis (\d+\.\d+)`, line); len(since) > 0 {
			_, _ = fmt.Sscanf(since[0], "%d.%d", &major, &minor)
			if version.Valkey {
				return redistest.Version{Major: 7, Minor: 2}.AtLeast(major, minor)
			}
		}
		return version.AtLeast(major, minor)
	}
	tried := 0
	for line := range strings.Lines(section(t, "docs/servers.md", "ACL permissions")) {
		server := group.Servers[0]
		if strings.HasPrefix(line, "With Sentinel") {
			server = group.Sentinels[0]
		}
		rules := matches("(?:^|[ `])([-+][@a-z][a-z_|-]*|[~&][^ `\n]+)", strings.ReplaceAll(line, `\|`, "|"))
		if len(rules) == 0 || !isMeant(line) {
			continue
		}
		tried += len(rules)
		command := append([]string{"ACL", "SETUSER", "node", "reset", "resetchannels"}, rules...)
		if err := server.Command(t.Context(), command...).Error(); err != nil {
			t.Errorf("%v rejects %q: %v", version, rules, err)
		}
	}
	if tried < 80 {
		t.Errorf("only %d rules were found", tried)
	}
}
