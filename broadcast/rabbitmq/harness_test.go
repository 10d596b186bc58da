package rabbitmq_test

import (
	"context"
	"crypto/rand"
	"errors"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/broadcast/rabbitmq"
	"github.com/go-nearcache/nearcache/internal/testenv/rabbittest"
)

// harness runs the suite on the real broker. Each node reaches it through a proxy of its own, which causes the faults of the
// network.
type harness struct {
	make  func(rabbitmq.Options) (broadcast.Transport, error)
	login *login // of nodes; nil: the broker's guest

	mu      sync.Mutex
	proxies map[broadcast.Transport]*broadcasttest.Proxy
}

func newHarness(make_ func(rabbitmq.Options) (broadcast.Transport, error)) *harness {
	return &harness{make: make_, proxies: make(map[broadcast.Transport]*broadcasttest.Proxy)}
}

// login is a user whose password nodes look up whenever they connect.
type login struct {
	user     string
	password atomic.Pointer[string]
}

func (*login) Mechanism() string { return "PLAIN" }

func (l *login) Response() string { return "\x00" + l.user + "\x00" + *l.password.Load() }

// newLogin makes a user, until the test ends.
func newLogin(t testing.TB) *login {
	t.Helper()
	l := &login{user: "node-" + rand.Text()}
	l.password.Store(new("first"))
	eval(t, `rabbit_auth_backend_internal:add_user(<<"`+l.user+`">>, <<"first">>, <<"test">>)`)
	l.permit(t, documented, documented)
	t.Cleanup(func() { eval(t, `rabbit_auth_backend_internal:delete_user(<<"`+l.user+`">>, <<"test">>)`) })
	return l
}

// documented is the pattern that the constructors name, as an Erlang string.
const documented = `nearcache\\.bus\\..*`

// permit lets the user write to and read the names that match the patterns, and configure those of the bus.
func (l *login) permit(t testing.TB, write, read string) {
	t.Helper()
	eval(t, `rabbit_auth_backend_internal:set_permissions(<<"`+l.user+`">>, <<"/">>, <<"`+documented+`">>, <<"`+write+`">>, <<"`+read+`">>, <<"test">>)`)
}

// Forbid takes the permission to write to the topic. It ends the connections, because channels cache permissions.
func (h *harness) Forbid(t testing.TB, _ string) (allow func()) {
	t.Helper()
	h.login.permit(t, "conformance-|bus.node.", documented)
	h.Break(t)
	return func() { h.login.permit(t, documented, documented) }
}

// ForbidReading takes the permission to read queues and streams. A queue can still be bound. Consumers outlast that, so it ends the connections.
func (h *harness) ForbidReading(t testing.TB, _ string) (allow func()) {
	t.Helper()
	h.login.permit(t, documented, "bus.topic.")
	h.Break(t)
	return func() { h.login.permit(t, documented, documented) }
}

// Misconfigure gives the topic an exchange of another type.
func (h *harness) Misconfigure(t testing.TB, topic string) {
	t.Helper()
	administer(t, func(channel *amqp.Channel) error {
		return errors.Join(
			channel.ExchangeDeclare("nearcache.bus.topic."+topic, amqp.ExchangeDirect, true, false, false, false, nil),
			channel.ExchangeDeclare("nearcache.bus.stream."+topic, amqp.ExchangeDirect, true, false, false, false, nil))
	})
}

// Expire gives the nodes' user another password, and ends its connections.
func (h *harness) Expire(t testing.TB) (renew func()) {
	t.Helper()
	eval(t, `rabbit_auth_backend_internal:change_password(<<"`+h.login.user+`">>, <<"second">>, <<"test">>)`)
	h.Break(t)
	return func() { h.login.password.Store(new("second")) }
}

// Upgrade does what the broker's documentation says: it is drained, ends, and starts again on its data.
func (h *harness) Upgrade(t testing.TB) {
	t.Helper()
	eval(t, "rabbit_maintenance:drain()")
	h.Stop(t)
	broker().Crash() // only the Erlang process is left
	if err := broker().Restart(context.Background()); err != nil {
		t.Fatal(err)
	}
	eval(t, "rabbit_maintenance:revive()")
}

// heartbeat is short only where a test waits for a silent connection to be noticed. Elsewhere a silent broker is only slow.
func heartbeat(t testing.TB) time.Duration {
	if strings.Contains(t.Name(), "BlackHole") {
		return 2 * time.Second
	}
	return time.Minute
}

func (h *harness) Transport(t testing.TB) broadcast.Transport {
	t.Helper()
	proxy := broadcasttest.NewProxy(t, broker().Addr())
	options := rabbitmq.Options{URLs: []string{rabbittest.URL(proxy.Addr())}, Config: amqp.Config{Heartbeat: heartbeat(t)}}
	if h.login != nil {
		options.Config.SASL = []amqp.Authentication{h.login}
	}
	transport, err := h.make(options)
	if err != nil {
		t.Fatal(err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.proxies[transport] = proxy
	return transport
}

func (h *harness) proxy(node broadcast.Transport) *broadcasttest.Proxy {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.proxies[node]
}

func (h *harness) Stop(t testing.TB) {
	t.Helper()
	if err := broker().StopBroker(); err != nil {
		t.Fatal(err)
	}
}

func (h *harness) Start(t testing.TB) {
	t.Helper()
	if err := broker().StartBroker(); err != nil {
		t.Fatal(err)
	}
}

// Break makes the broker close every connection.
func (h *harness) Break(t testing.TB) {
	t.Helper()
	if err := broker().CloseConnections(); err != nil {
		t.Fatal(err)
	}
}

func (h *harness) Isolate(_ testing.TB, node broadcast.Transport) (heal func()) {
	return h.proxy(node).Refuse()
}

func (h *harness) BlackHole(_ testing.TB, node broadcast.Transport) (heal func()) {
	return h.proxy(node).BlackHole()
}

// administer does something on a channel of its own, as an operator would.
func administer(t testing.TB, do func(*amqp.Channel) error) {
	t.Helper()
	conn, err := amqp.DialConfig(broker().URL(), amqp.Config{
		Dial: func(network, address string) (net.Conn, error) {
			return net.DialTimeout(network, address, 10*time.Second)
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	channel, err := conn.Channel()
	if err != nil {
		t.Fatal(err)
	}
	if err := do(channel); err != nil {
		t.Fatal(err)
	}
}

// Alarm makes the broker short of memory.
func (h *harness) Alarm(t testing.TB) (end func()) { return alarm(t) }

func (h *harness) RefuseWrites(t testing.TB) (accept func()) { return alarm(t) }

// Narrow sets the broker's max_message_size, for channels that are opened later.
func (h *harness) Narrow(t testing.TB, bytes int) (restore func()) {
	t.Helper()
	before, err := broker().Eval("application:get_env(rabbit, max_message_size, 134217728)")
	if err != nil {
		t.Fatal(err)
	}
	set := func(size string) {
		eval(t, "application:set_env(rabbit, max_message_size, "+size+")")
		eval(t, "persistent_term:put(max_message_size, "+size+")") // RabbitMQ 4 reads this copy
	}
	set(strconv.Itoa(bytes))
	return func() {
		set(before)
		h.Break(t)
	}
}
