package natsbus_test

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// asServer makes the test's program a NATS server, for benchmarks: a server in the same process would share its scheduler with the clients.
const asServer = "NATSBUS_TEST_AS_SERVER"

func TestMain(m *testing.M) {
	if os.Getenv(asServer) != "" {
		serveAlone()
		return
	}
	testutil.Parallel(4)
	leakcheck.Main(m)
}

// serveAlone runs a server until the standard input ends, and says where it is.
func serveAlone() {
	live, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: server.RANDOM_PORT, NoLog: true, NoSigs: true})
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	live.Start()
	if !live.ReadyForConnections(30 * time.Second) {
		os.Exit(1)
	}
	fmt.Println(live.ClientURL())
	_, _ = io.Copy(io.Discard, os.Stdin)
	live.Shutdown()
}

// startProcess starts a server in a process of its own, and returns its URL.
func startProcess(t testing.TB) string {
	t.Helper()
	command := exec.Command(os.Args[0])
	command.Env = append(os.Environ(), asServer+"=1")
	command.Stderr = os.Stderr
	input, err := command.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	output, err := command.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = input.Close()
		_ = command.Wait()
	})
	url, err := bufio.NewReader(output).ReadString('\n')
	if err != nil {
		t.Fatalf("the server's process has not said where it is: %v", err)
	}
	return strings.TrimSpace(url)
}
