package transports

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/go-nearcache/nearcache/broadcast"
	natsbus "github.com/go-nearcache/nearcache/broadcast/nats"
)

func openNATS(name, url string, connect func(natsbus.Options) (broadcast.Transport, error)) (*System, error) {
	system := &System{Name: name, Where: "the server of the user", close: func() error { return nil }}
	if url == "" {
		broker, err := newNATSBroker()
		if err != nil {
			return nil, err
		}
		system.Broker, system.Where, system.close = broker, broker.address()+", a nats-server started for this program", broker.Close
		url = "nats://" + broker.address()
		system.Address = url
	}
	system.connect = func(wire *Wire) (broadcast.Transport, error) {
		return connect(natsbus.Options{URLs: []string{url}, Client: []nats.Option{nats.SetCustomDialer(natsDialer{wire})}})
	}
	return system, nil
}

func overJetStream(options natsbus.Options) (broadcast.Transport, error) {
	return natsbus.NewJetStream(natsbus.JetStreamOptions{Options: options})
}

type natsDialer struct{ wire *Wire }

func (d natsDialer) Dial(_, address string) (net.Conn, error) {
	return d.wire.Dial(context.Background(), &net.Dialer{Timeout: dialTimeout}, address)
}

// natsBroker is a real nats-server in a process of its own, as brokers are: among the nodes it would share their scheduler and their memory. It keeps
// what JetStream has stored over a restart.
type natsBroker struct {
	directory string
	port      int

	mu      sync.Mutex // held while something is asked
	command *exec.Cmd
	input   io.WriteCloser
	output  *bufio.Reader
}

func newNATSBroker() (*natsBroker, error) {
	directory, err := os.MkdirTemp("", "nearcache-nats-")
	if err != nil {
		return nil, err
	}
	b := &natsBroker{directory: directory, port: server.RANDOM_PORT}
	if err := b.Start(context.Background()); err != nil {
		return nil, errors.Join(err, b.Close())
	}
	return b, nil
}

func (b *natsBroker) address() string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(b.port)) }

// natsVariable makes a program that imports this package a NATS server. It holds the port and the directory.
const natsVariable = "NEARCACHE_EXAMPLE_NATS"

func init() {
	if port, directory, ok := strings.Cut(os.Getenv(natsVariable), " "); ok {
		if err := serveNATS(port, directory); err != nil {
			fmt.Fprintln(os.Stderr, "nats-server:", err)
			os.Exit(1)
		}
		os.Exit(0)
	}
}

// serveNATS says its port, and for each line of its standard input how much of a processor it has used, in nanoseconds. It ends with the input.
func serveNATS(port, directory string) error {
	number, err := strconv.Atoi(port)
	if err != nil {
		return err
	}
	live, err := server.NewServer(&server.Options{
		Host: "127.0.0.1", Port: number, JetStream: true, StoreDir: directory, NoLog: true, NoSigs: true,
	})
	if err != nil {
		return err
	}
	live.Start()
	if !live.ReadyForConnections(30 * time.Second) {
		return errors.New("not ready after 30 s")
	}
	fmt.Println(live.Addr().(*net.TCPAddr).Port)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var used syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &used); err != nil {
			return err
		}
		fmt.Println(used.Utime.Nano() + used.Stime.Nano())
	}
	live.Shutdown()
	return nil
}

// Start implements [Broker].
func (b *natsBroker) Start(context.Context) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	command := exec.Command(program)
	command.Env = append(os.Environ(), fmt.Sprintf("%s=%d %s", natsVariable, b.port, b.directory))
	command.Stderr = os.Stderr
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // a Ctrl-C in the terminal ends the nodes first
	if b.input, err = command.StdinPipe(); err != nil {
		return err
	}
	output, err := command.StdoutPipe()
	if err != nil {
		return err
	}
	if err := command.Start(); err != nil {
		return err
	}
	b.command, b.output = command, bufio.NewReader(output)
	port, err := b.readLocked()
	b.port = int(port)
	return err
}

func (b *natsBroker) readLocked() (int64, error) {
	line, err := b.output.ReadString('\n')
	if err != nil {
		return 0, fmt.Errorf("the process of the NATS server has ended: %w", err)
	}
	return strconv.ParseInt(strings.TrimSpace(line), 10, 64)
}

// Stop implements [Broker].
func (b *natsBroker) Stop(context.Context) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.command == nil {
		return nil
	}
	err := b.command.Process.Kill()
	_ = b.command.Wait() // says that it was killed
	b.command = nil
	return err
}

// CPU implements [Broker].
func (b *natsBroker) CPU(context.Context) (time.Duration, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.command == nil {
		return 0, false
	}
	if _, err := fmt.Fprintln(b.input); err != nil {
		return 0, false
	}
	used, err := b.readLocked()
	return time.Duration(used), err == nil
}

func (b *natsBroker) Close() error {
	return errors.Join(b.Stop(context.Background()), os.RemoveAll(b.directory))
}
