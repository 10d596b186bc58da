//go:build full

package manual_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
)

// readmeBlocks has the Go blocks of the README's section "Messages and traces".
type readmeBlocks struct {
	reloader, publish, imports, tracing string

	mu       sync.Mutex
	exported []byte // all that the lines for traces have sent
}

// newReadmeBlocks starts a collector, which takes the place of Jaeger in the lines for traces.
func newReadmeBlocks(t *testing.T) *readmeBlocks {
	t.Helper()
	const jaeger = "http://127.0.0.1:4318"
	blocks := matches("(?s)```go\n(.*?)```", section(t, "README.md", "Messages and traces"))
	if len(blocks) != 4 || !strings.Contains(blocks[3], jaeger) {
		t.Fatalf("the README has %d blocks, want 4, of which the last names %s", len(blocks), jaeger)
	}
	b := &readmeBlocks{reloader: blocks[0], publish: blocks[1], imports: blocks[2]}
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		spans, _ := io.ReadAll(r.Body) // a check of exported notices missing spans
		b.mu.Lock()
		defer b.mu.Unlock()
		b.exported = append(b.exported, spans...)
	}))
	t.Cleanup(collector.Close)
	b.tracing = strings.ReplaceAll(blocks[3], jaeger, collector.URL)
	return b
}

// readmeMessages inserts the blocks into testdata/readme.go, which checks their effect.
func readmeMessages(t *testing.T) program {
	t.Helper()
	b := newReadmeBlocks(t)
	source := strings.NewReplacer(
		"// README: tracing\n", b.tracing, "// README: reloader\n", b.reloader, "// README: publish\n", b.publish,
	).Replace(read(t, "test/integration/manual/testdata/readme.go"))
	return program{name: "README-messages", files: map[string]string{"main.go": withImports(source, b.imports)}}
}

// readmeTraces pastes the lines for traces into the README's first program, as a reader would.
func readmeTraces(t *testing.T) program {
	t.Helper()
	b := newReadmeBlocks(t)
	p := programsOf("README.md", read(t, "README.md"))[0]
	const opening = "\tclient, err := nearcache.Open("
	p.name = "README-traces"
	p.files["main.go"] = withImports(strings.Replace(p.files["main.go"], opening, b.tracing+opening, 1), b.imports)
	p.after = func(t *testing.T) {
		b.mu.Lock()
		defer b.mu.Unlock()
		for _, text := range []string{"load users", "service.name", "demo"} {
			if !strings.Contains(string(b.exported), text) {
				t.Errorf("the program has ended, and the collector lacks %q", text)
			}
		}
	}
	return p
}
