package postgrestest

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/child"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// Pooler starts PgBouncer in transaction mode, with one server connection per database, and returns the URL of a database through it.
// It stops when the test ends.
func (s *Server) Pooler(t testing.TB, database string) string {
	t.Helper()
	program, err := exec.LookPath("pgbouncer")
	if err != nil {
		if program, err = exec.LookPath("/usr/sbin/pgbouncer"); err != nil {
			t.Fatalf("postgrestest: PgBouncer is not installed: run scripts/install pgbouncer: %v", err)
		}
	}
	port, err := s.reserved.Reserve(0)
	testutil.Check(t, err)
	config := filepath.Join(s.dir, fmt.Sprintf("pooler-%d.ini", port))
	testutil.Check(t, os.WriteFile(config, fmt.Appendf(nil, `[databases]
* = host=127.0.0.1 port=%d user=postgres
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %d
unix_socket_dir =
auth_type = any
pool_mode = transaction
default_pool_size = 1
`, s.port, port), 0o644))
	command := exec.Command("/bin/sh", "-c", `"$@" & read _; kill -KILL $!; wait`, "sh", program, config) // see Server.Start
	command.SysProcAttr = &syscall.SysProcAttr{Credential: s.account}
	process, err := child.Start(command, config+".log")
	testutil.Check(t, err)
	t.Cleanup(process.End)

	address := fmt.Sprint("127.0.0.1:", port)
	ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
	defer cancel()
	if err := process.Await(ctx, func() error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	}); err != nil {
		t.Fatalf("postgrestest: PgBouncer takes no connections: %v\n%s", err, child.Tail(config+".log"))
	}
	return fmt.Sprintf("postgres://postgres@%s/%s?sslmode=disable", address, database)
}
