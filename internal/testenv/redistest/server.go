package redistest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/testenv/child"
	"github.com/go-nearcache/nearcache/internal/testenv/ports"
)

// AdminUser and AdminPassword belong to the administrator that every server of this package has. The password is the same on
// all of them, so that one can become the replica of another.
const (
	AdminUser     = "redistest"
	AdminPassword = "redistest"
)

const (
	startTimeout = time.Minute // for a start, when the caller's context sets no deadline; a loaded machine needs seconds
	portTries    = 20          // ports tried before a start fails

	// failureTimeout is how long a server is unresponsive before a cluster or a sentinel takes it for down, where a
	// test waits for that.
	failureTimeout = 2 * time.Second
	// steadyTimeout replaces it everywhere else, so that a busy machine causes no failover.
	steadyTimeout = 30 * time.Second
)

// Config says what server to start. The zero Config is a single, empty primary without persistence whose default user needs no
// password and may do anything.
type Config struct {
	// Binary is the path of the server binary. Default: see [Binary].
	Binary string

	// Settings are lines of the server's configuration file, such as "maxmemory 10mb". They come last, so they override what
	// this package sets.
	Settings []string

	// Password is the password of the default user. Default: none is needed.
	Password string

	// Users are users in the notation of the configuration file, without the word "user": "alice on >secret ~* +get".
	Users []string

	// TLS makes the server take TLS connections too. Default: it takes none.
	TLS *TLSConfig

	// Persistent keeps the data over [Server.Restart], even after [Server.Kill]: an append-only file synchronised at every
	// write. Default: a restart forgets everything.
	Persistent bool

	// primary is the server to replicate; set by RunReplica.
	primary *Server

	// cluster makes the server a node of a cluster; set by RunCluster.
	cluster bool

	// watches is what a sentinel watches; set by RunSentinel.
	watches *Server
	// downAfter is how long that sentinel waits for an unresponsive server.
	downAfter time.Duration
}

// A Server is a server process and what is needed to stop it and to start it again on the same port.
type Server struct {
	config   Config
	binary   string
	version  Version
	dir      string
	port     int
	tlsPort  int    // 0 without Config.TLS
	id       string // in a cluster
	reserved ports.Set

	mu      sync.Mutex     // held while the process is started or stopped
	process *child.Process // the current run, or the last one
	closed  bool

	aliases atomic.Int32 // see Alias
}

// Run starts a server and returns when it answers. The context bounds the start, not the life of the server; end that with
// [Server.Close]. Errors wrap [ErrNoBinary] if there is nothing to start, and otherwise end with the tail of the server's log.
func Run(ctx context.Context, config Config) (*Server, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	binary, err := Binary(config.Binary)
	if err != nil {
		return nil, err
	}
	version, err := versionOf(ctx, binary)
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "redistest-")
	if err != nil {
		return nil, fmt.Errorf("redistest: private directory: %w", err)
	}
	s := &Server{config: config, binary: binary, version: version, dir: dir}
	for try := 1; ; try++ {
		if err = s.reservePort(); err == nil && config.TLS != nil {
			err = s.prepareTLS()
		}
		if err == nil {
			err = s.start(ctx)
		}
		if err == nil {
			break
		}
		if try == portTries || !errors.Is(err, errPortTaken) {
			s.reserved.Release()
			_ = os.RemoveAll(dir)
			return nil, err
		}
	}
	return s, nil
}

// busPort is how much higher than its port the nodes of a cluster talk to each other.
const busPort = 10000

// reservePort chooses the server's port. A cluster node also needs its bus port.
func (s *Server) reservePort() (err error) {
	withBus := s.config.cluster || slices.Contains(s.config.Settings, "cluster-enabled yes")
	for {
		if s.port, err = s.reserved.Reserve(0); err != nil || !withBus {
			return err
		}
		if s.port+busPort <= math.MaxUint16 {
			if _, err = s.reserved.Reserve(s.port + busPort); !errors.Is(err, syscall.EADDRINUSE) {
				return err
			}
		}
	}
}

// errPortTaken marks a start that failed because another process listens on the port.
var errPortTaken = errors.New("redistest: the port is taken")

// start runs the binary and waits until it answers.
func (s *Server) start(ctx context.Context) error {
	if err := os.WriteFile(s.path("server.conf"), s.configuration(), 0o600); err != nil {
		return fmt.Errorf("redistest: configuration: %w", err)
	}
	arguments := []string{s.path("server.conf")}
	if s.config.watches != nil {
		arguments = append(arguments, "--sentinel")
	}
	earlier := len(s.wholeLog())
	p, err := child.StartBound(exec.Command(s.binary, arguments...), s.path("server.log"))
	if err != nil {
		return err
	}
	if err := s.awaitAnswer(ctx, p); err != nil {
		p.Kill()
		if strings.Contains(s.wholeLog()[earlier:], "Address already in use") {
			return fmt.Errorf("%w: %d", errPortTaken, s.port)
		}
		return fmt.Errorf("redistest: %s does not answer on %s: %w; the end of its log:\n%s", s.version, s.Addr(), err, s.Log())
	}
	s.process = p
	return nil
}

// configuration returns the contents of the configuration file.
func (s *Server) configuration() []byte {
	var b bytes.Buffer
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	line("bind 127.0.0.1")
	line("port %d", s.port)
	line("unixsocket %s", s.Socket())
	line("dir %s", s.dir)
	line("daemonize no")
	line(`logfile ""`)
	line("user %s on >%s ~* &* +@all", AdminUser, AdminPassword)
	if primary := s.config.watches; primary != nil {
		line("sentinel monitor %s 127.0.0.1 %d %d", SentinelMaster, primary.port, quorum)
		line("sentinel auth-user %s %s", SentinelMaster, AdminUser)
		line("sentinel auth-pass %s %s", SentinelMaster, AdminPassword)
		line("sentinel down-after-milliseconds %s %d", SentinelMaster, s.config.downAfter.Milliseconds())
		line("sentinel failover-timeout %s %d", SentinelMaster, 4*failureTimeout.Milliseconds())
		line("%s", strings.Join(s.config.Settings, "\n"))
		return b.Bytes()
	}
	line(`save ""`)
	line("repl-diskless-sync-delay 0")
	line("masteruser %s", AdminUser)
	line("masterauth %s", AdminPassword)
	if s.version.AtLeast(7, 0) {
		line("enable-debug-command yes")
	}
	if !s.version.Valkey && s.version.AtLeast(8, 12) {
		line("cluster-bus-port-protected-mode no") // a cluster's bus needs no TLS here: it listens only on loopback
	}
	if s.config.Persistent {
		line("appendonly yes")
		line("appendfsync always")
	}
	if s.config.cluster {
		line("cluster-enabled yes")
		line("cluster-config-file " + clusterConfigFile)
		line("cluster-node-timeout %d", failureTimeout.Milliseconds())
		line("cluster-replica-validity-factor 0") // however long a replica was cut off, it may be promoted
		line("cluster-migration-barrier 99")      // replicas stay where the test put them
	}
	if s.config.Password != "" {
		line("requirepass %s", strconv.Quote(s.config.Password))
	}
	if s.config.primary != nil {
		line("replicaof 127.0.0.1 %d", s.config.primary.port)
	}
	if s.config.TLS != nil {
		line("tls-port %d", s.tlsPort)
		line("tls-cert-file %s", s.path("server.crt"))
		line("tls-key-file %s", s.path("server.key"))
		line("tls-ca-cert-file %s", s.path("ca.crt"))
		if !s.config.TLS.Mutual {
			line("tls-auth-clients no")
		}
	}
	for _, user := range s.config.Users {
		line("user %s", user)
	}
	for setting := range strings.SplitSeq(os.Getenv(SettingsVariable), ";") {
		line("%s", strings.TrimSpace(setting))
	}
	for _, setting := range s.config.Settings {
		line("%s", setting)
	}
	return b.Bytes()
}

// awaitAnswer waits until the process p answers. The first probes are short, because a silent program may hold the port.
// Their timeout doubles whenever it expires, because a busy machine may need longer for every probe.
func (s *Server) awaitAnswer(ctx context.Context, p *child.Process) error {
	timeout := time.Second
	return p.Await(ctx, func() error {
		probe, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		began := time.Now()
		err := s.answers(probe, p)
		if time.Since(began) >= timeout {
			timeout *= 2
		}
		return err
	})
}

// answers succeeds when the process p itself answers on the port: whoever else listens there gives another process id.
func (s *Server) answers(ctx context.Context, p *child.Process) error {
	client, err := s.outside(ctx)
	if err != nil {
		return err
	}
	defer client.Close()
	// A server that loads its data set answers PING with -LOADING, and INFO all the same.
	if err := client.Do(ctx, client.B().Ping().Build()).Error(); err != nil {
		return err
	}
	info, err := client.Do(ctx, client.B().Info().Section("server").Build()).ToString()
	if err != nil {
		return err
	}
	if id := InfoField(info, "process_id"); id != strconv.Itoa(p.Pid()) {
		return fmt.Errorf("redistest: process %s answers on %s, not %d", id, s.Addr(), p.Pid())
	}
	return nil
}

// Close kills the server, waits for it, and removes its directory. It may be called more than once, and then does nothing.
func (s *Server) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil
	}
	s.closed = true
	s.process.Kill()
	s.reserved.Release()
	if err := os.RemoveAll(s.dir); err != nil {
		return fmt.Errorf("redistest: %w", err)
	}
	return nil
}

// Pause freezes the server as a whole (SIGSTOP): it keeps its connections and answers nothing. It returns once the signal is
// sent; what the server was doing at that moment is not finished first.
func (s *Server) Pause() error { return s.signal(syscall.SIGSTOP) }

// Resume ends [Server.Pause] (SIGCONT).
func (s *Server) Resume() error { return s.signal(syscall.SIGCONT) }

func (s *Server) signal(signal syscall.Signal) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.process.Signal(signal)
}

// Kill ends the server at once (SIGKILL), paused or not, and waits until the process is gone. [Server.Restart] brings it back.
func (s *Server) Kill() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.process.Kill()
}

// Shutdown ends the server in order (SIGTERM) and waits until the process is gone. [Server.Restart] brings it back.
func (s *Server) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.shutdown(ctx)
}

func (s *Server) shutdown(ctx context.Context) error {
	if !s.process.Running() {
		return nil
	}
	if err := s.process.Signal(syscall.SIGTERM); err != nil && s.process.Running() {
		return err
	}
	select {
	case <-s.process.Exited():
		return nil
	case <-ctx.Done():
		return fmt.Errorf("redistest: shutdown of %s: %w", s.Addr(), ctx.Err())
	}
}

// Restart shuts the server down if it runs, and starts it again on the same port. What [Config.Persistent] kept is there again.
func (s *Server) Restart(ctx context.Context) error { return s.restart(ctx, false) }

// RestartEmpty is Restart without data: even those of a persistent server are gone.
func (s *Server) RestartEmpty(ctx context.Context) error { return s.restart(ctx, true) }

func (s *Server) restart(ctx context.Context, empty bool) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return fmt.Errorf("redistest: restart of %s after Close", s.Addr())
	}
	if err := s.shutdown(ctx); err != nil {
		return err
	}
	if err := s.alignShardIDs(); err != nil {
		return fmt.Errorf("redistest: %w", err)
	}
	if empty {
		for _, pattern := range []string{"*.rdb", "*.aof", "appendonlydir"} {
			matches, _ := filepath.Glob(s.path(pattern)) // the only error is a malformed pattern
			for _, match := range matches {
				if err := os.RemoveAll(match); err != nil {
					return fmt.Errorf("redistest: %w", err)
				}
			}
		}
	}
	for {
		err := s.start(ctx)
		// An outgoing connection may have been given the port meanwhile. It will let go.
		if !errors.Is(err, errPortTaken) || background.Pause(ctx, 100*time.Millisecond) != nil {
			return err
		}
	}
}

// Addr returns the server's TCP address, "127.0.0.1:port".
func (s *Server) Addr() string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(s.port)) }

// BusAddr returns the address of a cluster node's bus.
func (s *Server) BusAddr() string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(s.port+busPort)) }

// Port returns the server's TCP port.
func (s *Server) Port() int { return s.port }

// Socket returns the path of the server's Unix socket.
func (s *Server) Socket() string { return s.path("s") }

// Version returns the version of the server binary.
func (s *Server) Version() Version { return s.version }

func (s *Server) running() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.process.Running()
}

// Log returns the end of the server's log, over all its runs.
func (s *Server) Log() string { return child.Tail(s.path("server.log")) }

func (s *Server) wholeLog() string {
	text, _ := os.ReadFile(s.path("server.log")) // before the first run there is none
	return string(text)
}

func (s *Server) path(name string) string { return filepath.Join(s.dir, name) }

// Alias returns a new encoding of Addr, with zeros before the port. go-redis clients of different aliases stand for
// different processes: a write through one does not evict from the other's L1.
func (s *Server) Alias() string {
	host, port, _ := net.SplitHostPort(s.Addr())
	zeros := strings.Repeat("0", int(s.aliases.Add(1)))
	return net.JoinHostPort(host, zeros+port)
}
