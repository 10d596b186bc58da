//go:build full

package manual_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// jaeger is the address to which the tutorial sends its spans.
const jaeger = "http://127.0.0.1:4318"

// A collector takes the place of Jaeger.
type collector struct {
	*httptest.Server

	mu       sync.Mutex
	exported []byte
}

func startCollector(t *testing.T) *collector {
	t.Helper()
	c := new(collector)
	c.Server = httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		spans, _ := io.ReadAll(r.Body) // a check of exported notices missing spans
		c.mu.Lock()
		defer c.mu.Unlock()
		c.exported = append(c.exported, spans...)
	}))
	t.Cleanup(c.Close)
	return c
}

// wantTutorialTrace waits for the service and the spans that the tutorial shows.
func (c *collector) wantTutorialTrace(t *testing.T) {
	t.Helper()
	for _, text := range []string{"service.name", "demo", "get users", "PIPELINE", "SET", "load users", "EVALSHA"} {
		testutil.Eventually(t, "the collector has "+text, func() bool {
			c.mu.Lock()
			defer c.mu.Unlock()
			return strings.Contains(string(c.exported), text)
		})
	}
}

// readmeMessage inserts the code of the README's section "A message" into testdata/readme.go.
func readmeMessage(t *testing.T) program {
	t.Helper()
	blocks := matches("(?s)```(?:go|text)\n(.*?)```", section(t, "README.md", "A message"))
	if len(blocks) != 2 {
		t.Fatalf("the section has %d blocks, want the code and its output", len(blocks))
	}
	code := strings.Replace(read(t, "test/integration/manual/testdata/readme.go"), "// README\n", blocks[0], 1)
	return program{name: "README-message", files: map[string]string{"main.go": code}, prints: blocks[1]}
}

// The example's own test checks its output.
func TestTheREADMEShowsTheTraceOfTheExample(t *testing.T) {
	t.Parallel()
	const span = `(?m)^( *\S+(?: \S+)?)` // without the explanation that follows it
	shown := matches(span, matches("(?s)```text\n(.*?)```", section(t, "README.md", "A trace"))[0])
	_, output, _ := strings.Cut(read(t, "examples/tracing/main_test.go"), "// Output:\n")
	printed := matches(`(?m)^\t// (.*)$`, output)
	if twice := slices.Repeat(shown, 2); !slices.Equal(printed, twice) {
		t.Errorf("the README shows %q, but two runs of the example print %q", shown, printed)
	}
}
