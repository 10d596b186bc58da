//go:build full

package natsbus_test

import (
	"context"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	natsbus "github.com/go-nearcache/nearcache/broadcast/nats"
	"github.com/go-nearcache/nearcache/internal/testenv/ports"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// broker is a real nats-server within the test. It can be stopped and started again, with what it has stored.
type broker struct {
	options server.Options
	live    *server.Server
}

// startBroker starts a server on a free loopback port, until the test ends.
func startBroker(t testing.TB, options server.Options) *broker {
	t.Helper()
	options.Host, options.NoLog, options.NoSigs = "127.0.0.1", true, true
	options.AuthTimeout = testutil.Patience.Seconds()
	if options.Port == 0 {
		options.Port = ports.ForTest(t).Number
	}
	if options.JetStream && options.StoreDir == "" {
		options.StoreDir = t.TempDir()
	}
	b := &broker{options: options}
	b.Start(t)
	t.Cleanup(func() { b.Stop(t) })
	return b
}

func (b *broker) Addr() string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(b.options.Port)) }

func (b *broker) URL() string { return "nats://" + b.Addr() }

func (b *broker) Start(t testing.TB) {
	t.Helper()
	live, err := server.NewServer(b.options.Clone())
	if err != nil {
		t.Fatal(err)
	}
	live.Start()
	if !live.ReadyForConnections(30 * time.Second) {
		t.Fatal("the NATS server is not ready after 30 s")
	}
	b.live = live
}

func (b *broker) Stop(testing.TB) {
	b.live.Shutdown()
	b.live.WaitForShutdown()
}

// restart changes the server's configuration, and ends all connections.
func (b *broker) restart(t testing.TB, vary func(*server.Options)) {
	t.Helper()
	b.Stop(t)
	vary(&b.options)
	b.Start(t)
}

// reload changes the server's configuration, and keeps the connections. No client may connect meanwhile, because a
// login during a reload is a data race within nats-server.
func (b *broker) reload(t testing.TB, vary func(*server.Options)) {
	t.Helper()
	vary(&b.options)
	if err := b.live.ReloadOptions(b.options.Clone()); err != nil {
		t.Fatal(err)
	}
}

// harness runs the suite on a server. Each node reaches it through a proxy of its own, which causes the faults of the network.
type harness struct {
	*broker
	make   func(natsbus.Options) (broadcast.Transport, error)
	client []nats.Option // of every node

	password atomic.Pointer[string] // as nodes know it

	mu      sync.Mutex
	proxies map[broadcast.Transport]*broadcasttest.Proxy
}

func newHarness(b *broker, make_ func(natsbus.Options) (broadcast.Transport, error)) *harness {
	return &harness{broker: b, make: make_, proxies: make(map[broadcast.Transport]*broadcasttest.Proxy)}
}

// service is the user of nodes that the suite runs. Who names no user is an operator.
const service, operator = "service", "operator"

func users(password string) []*server.User {
	return []*server.User{{Username: service, Password: password}, {Username: operator, Password: "secret"}}
}

// conforming makes what the suite runs on: a server whose nodes log in.
func conforming(t testing.TB, options server.Options, make_ func(natsbus.Options) (broadcast.Transport, error)) *harness {
	t.Helper()
	options.Users, options.NoAuthUser = users("first"), operator
	options.LameDuckDuration, options.LameDuckGracePeriod = 200*time.Millisecond, 100*time.Millisecond
	h := newHarness(startBroker(t, options), make_)
	h.password.Store(new("first"))
	h.client = []nats.Option{nats.UserInfoHandler(func() (user, password string) { return service, *h.password.Load() })}
	return h
}

// Expire gives the nodes' user another password and ends all connections.
func (h *harness) Expire(t testing.TB) (renew func()) {
	t.Helper()
	h.restart(t, func(o *server.Options) { o.Users = users("second") })
	return func() { h.password.Store(new("second")) }
}

// Upgrade does what the server's documentation says: it is put into lame duck mode, which ends it, and the next one starts.
func (h *harness) Upgrade(t testing.TB) {
	t.Helper()
	h.live.LameDuckShutdown()
	h.live.WaitForShutdown()
	h.Start(t)
}

// throughProxy dials a proxy whatever address is asked for, since clients learn addresses from the servers.
type throughProxy struct{ *broadcasttest.Proxy }

func (p throughProxy) Dial(string, string) (net.Conn, error) {
	return net.DialTimeout("tcp", p.Addr(), testutil.Patience)
}

// patient makes a client take a silent server for a slow one.
var patient = []nats.Option{nats.Timeout(testutil.Patience), nats.PingInterval(testutil.Patience), nats.FlusherTimeout(testutil.Patience)}

func (h *harness) Transport(t testing.TB) broadcast.Transport {
	t.Helper()
	proxy := broadcasttest.NewProxy(t, h.Addr())
	client := append([]nats.Option{nats.SetCustomDialer(throughProxy{proxy})}, h.client...)
	if !strings.HasSuffix(t.Name(), "/BlackHole") {
		client = append(client, patient...)
	}
	transport, err := h.make(natsbus.Options{URLs: []string{h.URL()}, Client: client})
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

func (h *harness) Break(testing.TB) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, proxy := range h.proxies {
		proxy.Break()
	}
}

func (h *harness) Isolate(_ testing.TB, node broadcast.Transport) (heal func()) {
	return h.proxy(node).Refuse()
}

func (h *harness) BlackHole(_ testing.TB, node broadcast.Transport) (heal func()) {
	return h.proxy(node).BlackHole()
}

// Narrow sets the server's max_payload.
func (h *harness) Narrow(t testing.TB, bytes int) (restore func()) {
	t.Helper()
	before := h.options.MaxPayload
	h.restart(t, func(o *server.Options) { o.MaxPayload = int32(bytes) })
	return func() { h.restart(t, func(o *server.Options) { o.MaxPayload = before }) }
}

// permit sets the permissions of the nodes' user.
func (h *harness) permit(t testing.TB, permissions *server.Permissions) {
	t.Helper()
	h.restart(t, func(o *server.Options) {
		o.Users = users("first")
		o.Users[0].Permissions = permissions
	})
}

// Forbid denies the nodes' user the subjects of a topic.
func (h *harness) Forbid(t testing.TB, topic string) (allow func()) {
	t.Helper()
	deny := &server.SubjectPermission{Deny: []string{"nearcache.bus.*." + topic, "$JS.API.CONSUMER.CREATE.*.*.nearcache.bus.stream." + topic}}
	h.permit(t, &server.Permissions{Publish: deny, Subscribe: deny})
	return func() { h.permit(t, nil) }
}

// ForbidReading denies the nodes' user every subscription, also those to JetStream's replies.
func (h *harness) ForbidReading(t testing.TB, _ string) (allow func()) {
	t.Helper()
	h.permit(t, &server.Permissions{Subscribe: &server.SubjectPermission{Deny: []string{">"}}})
	return func() { h.permit(t, nil) }
}

// storedHarness adds dropping what is stored.
type storedHarness struct{ *harness }

// Trim removes the messages of one topic. An older message of another topic stays the first of the stream.
func (h storedHarness) Trim(t testing.TB, topic string) {
	t.Helper()
	administer(t, h.broker, func(ctx context.Context, js jetstream.JetStream) error {
		stream, err := js.Stream(ctx, "nearcache-bus")
		if err != nil {
			return err
		}
		return stream.Purge(ctx, jetstream.WithPurgeSubject("nearcache.bus.stream."+topic))
	})
}

// configure changes the stream until undo is called.
func (b *broker) configure(t testing.TB, vary func(*jetstream.StreamConfig)) (undo func()) {
	t.Helper()
	var before jetstream.StreamConfig
	administer(t, b, func(ctx context.Context, js jetstream.JetStream) error {
		stream, err := js.Stream(ctx, "nearcache-bus")
		if err != nil {
			return err
		}
		before = stream.CachedInfo().Config
		config := before
		vary(&config)
		_, err = js.UpdateStream(ctx, config)
		return err
	})
	return sync.OnceFunc(func() { b.configure(t, func(c *jetstream.StreamConfig) { *c = before }) })
}

// Alarm leaves the stream no room, and has it refuse messages for that.
func (h storedHarness) Alarm(t testing.TB) (end func()) {
	t.Helper()
	return h.configure(t, func(c *jetstream.StreamConfig) { c.MaxMsgs, c.Discard = 1, jetstream.DiscardNew })
}

func (h storedHarness) RefuseWrites(t testing.TB) (accept func()) { return h.Alarm(t) }

// Misconfigure gives the stream a mistyped subject, and the right one to another stream.
func (h storedHarness) Misconfigure(t testing.TB, _ string) {
	t.Helper()
	h.configure(t, func(c *jetstream.StreamConfig) { c.Subjects = []string{"nearcache.bus.streams.>"} })
	createStream(t, h.broker, jetstream.StreamConfig{Name: "archive", Subjects: []string{"nearcache.bus.stream.>"}})
}

func createStream(t testing.TB, b *broker, config jetstream.StreamConfig) {
	t.Helper()
	administer(t, b, func(ctx context.Context, js jetstream.JetStream) error {
		_, err := js.CreateStream(ctx, config)
		return err
	})
}

// administer does something to JetStream, as an operator would.
func administer(t testing.TB, b *broker, do func(context.Context, jetstream.JetStream) error) {
	t.Helper()
	conn, err := nats.Connect(b.URL(), patient...)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	js, err := jetstream.New(conn)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), testutil.Patience)
	defer cancel()
	if err := do(ctx, js); err != nil {
		t.Fatal(err)
	}
}

func makeStored(options natsbus.Options) (broadcast.Transport, error) {
	return natsbus.NewJetStream(natsbus.JetStreamOptions{Options: options})
}

// makeStream has a node make the stream. The server's goroutines for the stream then run before a scenario begins, and are no leak of the scenario.
func makeStream(t testing.TB, b *broker) {
	t.Helper()
	transport, err := makeStored(natsbus.Options{URLs: []string{b.URL()}, Client: patient})
	if err != nil {
		t.Fatal(err)
	}
	testutil.Eventually(t, "a node to make the stream", func() bool {
		return transport.Send(t.Context(), broadcast.Frame{Topic: "first", Data: []byte("frame")}) == nil
	})
	testutil.Check(t, transport.Close(t.Context()))
}
