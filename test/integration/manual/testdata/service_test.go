// TestGuideAlone runs this test beside the guide's own blocks. It follows the guide's commands.
package main

import (
	"database/sql"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/ports"
	"github.com/go-nearcache/nearcache/internal/testenv/postgrestest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// nodeVariable makes the test binary run the guide's main.
const nodeVariable = "GUIDE_NODE"

func TestMain(m *testing.M) {
	if os.Getenv(nodeVariable) != "" {
		main()
		return
	}
	m.Run()
}

type serviceNode struct {
	*exec.Cmd
	url string
}

func startNode(t *testing.T) serviceNode {
	address := ports.ForTest(t).Addr()
	n := serviceNode{Cmd: exec.CommandContext(t.Context(), os.Args[0]), url: "http://" + address}
	n.Env = append(n.Environ(), nodeVariable+"=1", "ADDR="+address)
	n.Stderr = os.Stderr
	testutil.Check(t, n.Start())
	return n
}

// await repeats a request until its answer begins with a status and a body.
func (n serviceNode) await(t *testing.T, method, path, want string) {
	t.Helper()
	testutil.Eventually(t, method+" "+path+" answers "+want, func() bool {
		request, err := http.NewRequestWithContext(t.Context(), method, n.url+path, nil)
		testutil.Check(t, err)
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return false
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		return err == nil && strings.HasPrefix(fmt.Sprintf("%d %s", response.StatusCode, body), want)
	})
}

func createTable(t *testing.T, url string) {
	page, err := os.ReadFile("guide.md")
	testutil.Check(t, err)
	pool, err := sql.Open("pgx", url)
	testutil.Check(t, err)
	defer pool.Close()
	_, err = pool.Exec(string(regexp.MustCompile(`(?m)^psql .* -c "(.*)"$`).FindSubmatch(page)[1]))
	testutil.Check(t, err)
}

func TestRenameReachesTheSecondProcess(t *testing.T) {
	var mu sync.Mutex
	var spans strings.Builder
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		_, _ = io.Copy(&spans, r.Body) // the check of the spans notices a failure
	}))
	defer collector.Close()
	databaseURL := postgrestest.Start(t).URL()
	createTable(t, databaseURL)
	t.Setenv("DATABASE_URL", databaseURL)
	t.Setenv("REDIS_URL", "redis://"+redistest.Start(t, redistest.Config{}).Addr())
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", collector.URL)
	t.Setenv("OTEL_SERVICE_NAME", "the guide")

	writer, reader := startNode(t), startNode(t)
	awaitName := func(name string) {
		t.Helper()
		for _, path := range []string{"/users/42", "/users/042"} {
			reader.await(t, "GET", path, fmt.Sprintf(`200 {"ID":42,"Name":%q}`, name))
		}
	}
	awaitName("Ada")
	reader.await(t, "GET", "/users/7", "404")
	// Both paths name one item, so a write to either invalidates what the other has cached.
	writer.await(t, "PUT", "/users/042?name=Grace", "204")
	awaitName("Grace")
	writer.await(t, "PUT", "/users/42?name=Edith", "204")
	awaitName("Edith")

	for _, n := range []serviceNode{writer, reader} {
		testutil.Check(t, n.Process.Signal(syscall.SIGTERM))
		testutil.Check(t, n.Wait())
	}
	collector.Close()
	for _, text := range []string{"the guide", "/users/{id}", "get users", "load users"} {
		if !strings.Contains(spans.String(), text) {
			t.Errorf("after the shutdown, the collector lacks %q", text)
		}
	}
}
