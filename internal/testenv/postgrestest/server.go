package postgrestest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/child"
	"github.com/go-nearcache/nearcache/internal/testenv/ports"
)

const startTimeout = 60 * time.Second

// Server is a PostgreSQL server. Its only user is postgres, who needs no password.
type Server struct {
	binaries string
	settings []string
	dir      string
	port     int
	reserved ports.Set
	account  *syscall.Credential // whom the server runs as; nil for this process's own user

	process *child.Process
}

// Run makes a new cluster, starts its server and returns when that takes connections. End it with [Server.Close].
// Each setting has the form "name=value".
func Run(ctx context.Context, settings ...string) (*Server, error) {
	binaries, err := binaryFolder()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "postgrestest-")
	if err != nil {
		return nil, fmt.Errorf("postgrestest: private directory: %w", err)
	}
	s := &Server{binaries: binaries, settings: settings, dir: dir}
	if err = s.create(ctx); err == nil {
		err = s.Start(ctx)
	}
	if err != nil {
		s.reserved.Release()
		_ = os.RemoveAll(dir)
		return nil, err
	}
	return s, nil
}

// Start is [Run] for a test: the server is closed when the test ends.
func Start(t testing.TB, settings ...string) *Server {
	t.Helper()
	s, err := Run(t.Context(), settings...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the end of PostgreSQL's log:\n%s", s.lastWords())
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// create makes the cluster's files.
func (s *Server) create(ctx context.Context) error {
	var err error
	if s.port, err = s.reserved.Reserve(0); err != nil {
		return err
	}
	if err := s.leaveRoot(); err != nil {
		return err
	}
	command := exec.CommandContext(ctx, filepath.Join(s.binaries, "initdb"), "--pgdata", s.data(), "--username", "postgres",
		"--auth", "trust", "--encoding", "UTF8", "--locale", "C", "--no-sync")
	command.Dir = s.dir
	command.SysProcAttr = &syscall.SysProcAttr{Credential: s.account}
	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("postgrestest: initdb: %w:\n%s", err, output)
	}
	return nil
}

// leaveRoot chooses another user if this process is root's, whom PostgreSQL does not obey.
func (s *Server) leaveRoot() error {
	if os.Getuid() != 0 {
		return nil
	}
	var account *user.User
	var err error
	for _, name := range []string{"postgres", "nobody"} {
		if account, err = user.Lookup(name); err == nil {
			break
		}
	}
	if err != nil {
		return fmt.Errorf("postgrestest: PostgreSQL does not run as root, and there is no user postgres or nobody: %w", err)
	}
	uid, _ := strconv.Atoi(account.Uid) // a number on every system that has a root
	gid, _ := strconv.Atoi(account.Gid)
	s.account = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	return os.Chown(s.dir, uid, gid)
}

func (s *Server) data() string { return filepath.Join(s.dir, "data") }

// Start starts a server that was stopped, on the same port and with the same data.
func (s *Server) Start(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	// PostgreSQL does not heed its input. So a shell waits for the end of it, which comes when this process ends at the latest.
	command := exec.Command("/bin/sh", "-c", `"$@" & read _; kill -QUIT $!; wait`, "sh", filepath.Join(s.binaries, "postgres"),
		"-D", s.data(), "-p", strconv.Itoa(s.port), "-c", "listen_addresses=127.0.0.1", "-c", "unix_socket_directories=",
		"-c", "fsync=off", "-c", "max_connections=200")
	for _, setting := range s.settings {
		command.Args = append(command.Args, "-c", setting)
	}
	command.Dir = s.dir
	command.SysProcAttr = &syscall.SysProcAttr{Credential: s.account}
	var err error
	if s.process, err = child.Start(command, filepath.Join(s.dir, "log")); err != nil {
		return err
	}
	err = s.process.Await(ctx, func() error {
		return exec.CommandContext(ctx, filepath.Join(s.binaries, "pg_isready"), "-q", "-h", "127.0.0.1", "-p", strconv.Itoa(s.port)).Run()
	})
	if err != nil {
		s.Stop()
		return fmt.Errorf("postgrestest: the server takes no connections: %w; its last words:\n%s", err, s.lastWords())
	}
	return nil
}

// Stop ends the server as a crash does, and keeps its data.
func (s *Server) Stop() { s.process.End() }

// Close ends the server and removes its data.
func (s *Server) Close() error {
	s.Stop()
	s.reserved.Release()
	return os.RemoveAll(s.dir)
}

// URL is how a client reaches the server.
func (s *Server) URL() string {
	return fmt.Sprintf("postgres://postgres@127.0.0.1:%d/postgres?sslmode=disable", s.port)
}

func (s *Server) lastWords() string { return child.Tail(filepath.Join(s.dir, "log")) }
