package rabbittest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/child"
	"github.com/go-nearcache/nearcache/internal/testenv/ports"
)

const (
	startTimeout = 5 * time.Minute // a start takes 5 s on an idle machine and minutes on an overloaded one
	evalTimeout  = 60 * time.Second
	portTries    = 3 // starts with other ports before giving up
)

// Server is a broker: an Erlang process, the port mapper that it needs, and a private directory.
type Server struct {
	binary   string
	dir      string
	ports    struct{ amqp, distribution, epmd int } // of the broker, its Erlang distribution and the port mapper
	reserved ports.Set
	epmd     *child.Process
	node     *child.Process
	evals    int
	seed     *Server // the broker whose cluster this one joins, or nil
}

// Run starts a broker and returns when it takes connections. End it with [Server.Close]. An error wraps [ErrNoBinary]
// if there is nothing to start, and otherwise ends with what the broker wrote last.
func Run(ctx context.Context) (*Server, error) { return run(ctx, nil) }

// RunPeer is Run for another broker of this one's cluster. It uses this one's port mapper, so close it first.
func (s *Server) RunPeer(ctx context.Context) (*Server, error) { return run(ctx, s) }

func run(ctx context.Context, seed *Server) (*Server, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	binary, err := serverBinary()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "rabbittest-")
	if err != nil {
		return nil, fmt.Errorf("rabbittest: private directory: %w", err)
	}
	s := &Server{binary: binary, dir: dir, seed: seed}
	for try := 1; ; try++ {
		if err = s.prepare(); err == nil {
			err = s.start(ctx)
		}
		if err == nil {
			return s, nil
		}
		s.stopEpmd()
		// Somebody may have taken a port that was free a moment ago.
		if try == portTries || ctx.Err() != nil || errors.Is(err, ErrNoBinary) {
			s.reserved.Release()
			_ = os.RemoveAll(dir)
			return nil, err
		}
	}
}

// prepare chooses ports, writes the configuration and starts the port mapper.
func (s *Server) prepare() (err error) {
	for _, port := range []*int{&s.ports.amqp, &s.ports.distribution, &s.ports.epmd} {
		if *port, err = s.reserved.Reserve(0); err != nil {
			return err
		}
	}
	for _, name := range []string{"home", "data", "log", "eval"} {
		if err := os.MkdirAll(s.path(name), 0o700); err != nil {
			return fmt.Errorf("rabbittest: private directory: %w", err)
		}
	}
	for name, content := range map[string]string{
		"home/.erlang.cookie": "rabbittest" + strconv.Itoa(s.first().ports.amqp),
		"plugins":             "[].\n",
		"rabbitmq.conf": fmt.Sprintf("listeners.tcp.1 = 127.0.0.1:%d\n", s.ports.amqp) +
			"log.console = false\n" + s.clusterSettings() +
			"disk_free_limit.absolute = 1MB\n", // a small disk must not block publishers
	} {
		_ = os.Remove(s.path(name))
		if err := os.WriteFile(s.path(name), []byte(content), 0o400); err != nil {
			return fmt.Errorf("rabbittest: configuration: %w", err)
		}
	}
	return nil
}

// first returns the broker that has founded the cluster.
func (s *Server) first() *Server { return cmp.Or(s.seed, s) }

func (s *Server) name() string { return "rabbittest" + strconv.Itoa(s.ports.amqp) + "@localhost" }

func (s *Server) clusterSettings() string {
	if s.seed == nil {
		return ""
	}
	return "cluster_formation.peer_discovery_backend = classic_config\n" +
		"cluster_formation.classic_config.nodes.1 = " + s.seed.name() + "\n" +
		"cluster_formation.classic_config.nodes.2 = " + s.name() + "\n"
}

func (s *Server) startEpmd() error {
	if s.seed != nil || s.epmd != nil && s.epmd.Running() {
		return nil
	}
	binary, err := epmdBinary()
	if err != nil {
		return err
	}
	s.epmd, err = child.StartBound(exec.Command(binary, "-address", "127.0.0.1", "-port", strconv.Itoa(s.ports.epmd)), s.path("epmd.out"))
	return err
}

func (s *Server) stopEpmd() {
	if s.epmd != nil {
		s.epmd.Kill()
		s.epmd = nil
	}
}

// start runs the broker and waits until it takes connections.
func (s *Server) start(ctx context.Context) error {
	if err := s.startEpmd(); err != nil {
		return err
	}
	command := exec.Command(s.binary)
	command.Env = s.environment()
	var err error
	if s.node, err = child.Start(command, s.path("server.out")); err != nil {
		return err
	}
	if err := s.node.Await(ctx, func() error { return s.greet(ctx) }); err != nil {
		s.node.Kill()
		return fmt.Errorf("rabbittest: the broker takes no connection: %w; its last words:\n%s", err, s.lastWords())
	}
	return nil
}

// environment keeps the broker away from everything that belongs to the machine's own one.
func (s *Server) environment() []string {
	// Busy waiting would take the processors from the other brokers of a cluster.
	environment := append(os.Environ(), "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=+sbwt none +sbwtdcpu none +sbwtdio none")
	for name, value := range map[string]string{
		"HOME":                          s.path("home"),
		"ERL_EPMD_ADDRESS":              "127.0.0.1",
		"ERL_EPMD_PORT":                 strconv.Itoa(s.first().ports.epmd),
		"RABBITMQ_ALLOW_INPUT":          "1", // the shell reads standard input
		"RABBITMQ_CONF_ENV_FILE":        os.DevNull,
		"RABBITMQ_CONFIG_FILE":          s.path("rabbitmq.conf"),
		"RABBITMQ_DIST_PORT":            strconv.Itoa(s.ports.distribution),
		"RABBITMQ_ENABLED_PLUGINS_FILE": s.path("plugins"),
		"RABBITMQ_LOG_BASE":             s.path("log"),
		"RABBITMQ_MNESIA_BASE":          s.path("data"),
		"RABBITMQ_NODENAME":             s.name(),
		"RABBITMQ_NODE_IP_ADDRESS":      "127.0.0.1",
		"RABBITMQ_NODE_PORT":            strconv.Itoa(s.ports.amqp),
	} {
		environment = append(environment, name+"="+value)
	}
	return environment
}

// greet begins a connection and waits for the broker to answer, which it does only when everything else runs.
func (s *Server) greet(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var dialer net.Dialer
	conn, err := dialer.DialContext(ctx, "tcp", s.Addr())
	if err != nil {
		return err
	}
	defer conn.Close()
	deadline, _ := ctx.Deadline()
	_ = conn.SetDeadline(deadline) // fails only on a closed connection, as what follows then does
	if _, err := conn.Write([]byte("AMQP\x00\x00\x09\x01")); err != nil {
		return err
	}
	_, err = conn.Read(make([]byte, 1))
	return err
}

// Addr is where the broker listens.
func (s *Server) Addr() string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(s.ports.amqp)) }

// URL is how a client reaches the broker.
func (s *Server) URL() string { return URL(s.Addr()) }

// URL is how a client reaches a broker of this package, by way of the address.
func URL(address string) string { return "amqp://guest:guest@" + address + "/" }

// StopBroker ends the broker in good order: it closes its connections and its files. The Erlang process stays.
func (s *Server) StopBroker() error { return s.expect("rabbit:stop()", "ok") }

// StartBroker starts the broker again after StopBroker, with what it has stored.
func (s *Server) StartBroker() error { return s.expect("rabbit:start()", "ok") }

// CloseConnections makes the broker close every connection, as an operator would.
func (s *Server) CloseConnections() error {
	// The call exits if a connection has ended by itself since it was listed.
	const closeOne = `fun(C) -> try rabbit_networking:close_connections([C], <<"closed by a test">>) catch exit:_ -> ok end end`
	return s.expect("lists:foreach("+closeOne+", rabbit_networking:connections())", "ok")
}

// Crash kills the broker's process.
func (s *Server) Crash() { s.node.Kill() }

// Restart starts the broker's process again after Crash, on the same address and with what it has stored.
func (s *Server) Restart(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	return s.start(ctx)
}

func (s *Server) expect(expression, want string) error {
	got, err := s.Eval(expression)
	if err == nil && got != want {
		err = fmt.Errorf("rabbittest: %s gave %s, want %s", expression, got, want)
	}
	return err
}

// Eval evaluates an Erlang expression in the broker and returns its printed value. It must not be called concurrently.
func (s *Server) Eval(expression string) (string, error) {
	s.evals++
	answer := s.path(filepath.Join("eval", strconv.Itoa(s.evals)))
	// The answer appears under its name when it is complete.
	line := fmt.Sprintf(`file:write_file("%[1]s.new", io_lib:format("~tp", [catch (%[2]s)])), file:rename("%[1]s.new", "%[1]s").`,
		answer, expression)
	if err := s.node.Write(line); err != nil {
		return "", fmt.Errorf("rabbittest: evaluate %s: %w", expression, err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), evalTimeout)
	defer cancel()
	var content []byte
	err := s.node.Await(ctx, func() (err error) {
		content, err = os.ReadFile(answer)
		return err
	})
	if err != nil {
		return "", fmt.Errorf("rabbittest: evaluate %s: %w; the broker's last words:\n%s", expression, err, s.lastWords())
	}
	return string(content), os.Remove(answer)
}

// Close kills the broker and removes its directory.
func (s *Server) Close() {
	s.node.Kill()
	s.stopEpmd()
	s.reserved.Release()
	_ = os.RemoveAll(s.dir)
}

func (s *Server) path(name string) string { return filepath.Join(s.dir, name) }

// lastWords are the ends of what the broker wrote.
func (s *Server) lastWords() string {
	var words strings.Builder
	files, _ := filepath.Glob(s.path("log/*.log"))
	for _, name := range append(files, s.path("server.out"), s.path("epmd.out")) {
		if tail := child.Tail(name); tail != "" {
			fmt.Fprintf(&words, "--- %s\n%s\n", filepath.Base(name), tail)
		}
	}
	return words.String()
}
