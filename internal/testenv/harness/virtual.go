package harness

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// virtualTests holds the tests that run in a bubble.
var virtualTests sync.Map

func isVirtual(t testing.TB) bool {
	_, ok := virtualTests.Load(t)
	return ok
}

// Virtual runs the body of a test in virtual time, in parallel with other tests. The body cannot have subtests: see [RunVirtual].
func Virtual(t *testing.T, body func(*testing.T)) {
	t.Helper()
	t.Parallel()
	VirtualAlone(t, body)
}

// VirtualAlone is [Virtual] for a test that no other test may run beside, such as one that measures the heap.
func VirtualAlone(t *testing.T, body func(*testing.T)) {
	t.Helper()
	virtualtime.Test(t, func(t *testing.T) {
		virtualTests.Store(t, true)
		t.Cleanup(func() {
			virtualTests.Delete(t)
			time.Sleep(time.Minute) // time stops when the bubble ends, and rueidis has goroutines that sleep after Close
		})
		body(t)
	})
}

// RunVirtual runs a subtest with [Virtual].
func RunVirtual(t *testing.T, name string, body func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { Virtual(t, body) })
}

// Redis is what a test can do with a real server and with an in-memory one. [redistest.Server] documents the methods.
type Redis interface {
	Addr() string
	Do(t testing.TB, args ...string) rueidis.RedisMessage
	Command(ctx context.Context, args ...string) rueidis.RedisResult
	Client(t testing.TB) rueidis.Client
	Pause() error
	Resume() error
	Kill()
	Restart(ctx context.Context) error
}

// StartRedis starts a server that ends with the test: an in-memory one in virtual time, and a real one otherwise.
func StartRedis(t testing.TB) Redis {
	t.Helper()
	if !isVirtual(t) {
		return redistest.Start(t, redistest.Config{})
	}
	return StartMemory(t)
}

// A Memory is an in-memory Redis with an address. Nodes connect over its Route. Do, Command and Client do not, so faults leave them alone.
type Memory struct {
	*memory.Route
	Server  *memory.Server
	address string

	mu    sync.Mutex
	calls map[string]int // by command, in lower case
}

// hop is the latency of a Memory in each direction. It makes virtual time advance in a loop of round trips.
const hop = 10 * time.Microsecond

// memories maps each running *memory.Server to its test.
var memories sync.Map

// setInstant calls SetInstant on the in-memory servers of a test.
func setInstant(t testing.TB, instant bool) {
	for server, owner := range memories.Range {
		if owner == t {
			server.(*memory.Server).SetInstant(instant)
		}
	}
}

// StartMemory starts an in-memory server that ends with the test.
func StartMemory(t testing.TB) *Memory {
	server := memory.New()
	t.Cleanup(server.Close)
	memories.Store(server, t)
	t.Cleanup(func() { memories.Delete(server) })
	m := &Memory{Route: server.NewRoute(), Server: server, calls: make(map[string]int)}
	m.SetLatency(hop)
	m.Observe(func(command []string) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.calls[strings.ToLower(command[0])]++
	})
	m.address = newVirtualAddress(t, m.Dial)
	return m
}

func (m *Memory) count(command string) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.calls[command]
}

// Addr returns an address for [OptionsAt].
func (m *Memory) Addr() string { return m.address }

func (m *Memory) outsider() (rueidis.Client, error) {
	route := m.Server.NewRoute()
	route.SetLatency(hop)
	option := route.Option()
	option.ForceSingleClient, option.PipelineMultiplex, option.RingScaleEachConn = true, -1, 4
	option.ReadBufferEachConn, option.WriteBufferEachConn = 4096, 4096
	return rueidis.NewClient(option)
}

// Client returns a client that is closed with the test.
func (m *Memory) Client(t testing.TB) rueidis.Client {
	t.Helper()
	client, err := m.outsider()
	Check(t, err)
	t.Cleanup(client.Close)
	return client
}

// Command runs one command on a connection of its own.
func (m *Memory) Command(ctx context.Context, args ...string) rueidis.RedisResult {
	client, err := m.outsider()
	if err != nil {
		return rueidis.NewErrorResult(err)
	}
	defer client.Close()
	return client.Do(ctx, client.B().Arbitrary(args...).Build())
}

// Do is Command for a command that must succeed.
func (m *Memory) Do(t testing.TB, args ...string) rueidis.RedisMessage {
	t.Helper()
	message, err := m.Command(context.Background(), args...).ToMessage()
	if err != nil && !rueidis.IsRedisNil(err) {
		t.Fatalf("%.200q: %v", args, err)
	}
	return message
}

// Pause freezes all connections.
func (m *Memory) Pause() error {
	m.Freeze(memory.All)
	return nil
}

// Resume ends Pause.
func (m *Memory) Resume() error {
	m.Freeze(memory.None)
	return nil
}

// Kill resets all connections and refuses new ones.
func (m *Memory) Kill() {
	m.Refuse(memory.All)
	m.Cut(memory.All)
}

// Restart is Kill, after which the server accepts connections again and is empty.
func (m *Memory) Restart(context.Context) error {
	m.Kill()
	defer m.Refuse(memory.None)
	_, err := m.Server.Do("FLUSHALL")
	return err
}
