//go:build full

package kafka_test

import (
	"context"
	"net"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/broadcast/kafka"
)

// cluster is one broker, real or fake.
type cluster interface {
	Addr() string
	Login() []kgo.Opt // for an operator
	Stop(t testing.TB)
	Start(t testing.TB)
}

// harness runs the suite on a cluster. Each node reaches it through a proxy of its own, which causes the faults of the
// network.
type harness struct {
	cluster
	vary func(*kafka.Options)

	login []kgo.Opt     // of nodes that are made
	off   time.Duration // likewise: how much their clocks are

	mu      sync.Mutex
	proxies map[broadcast.Transport]*broadcasttest.Proxy
	direct  []net.Conn // to brokers that were added
}

func newHarness(c cluster, vary func(*kafka.Options)) *harness {
	return &harness{cluster: c, vary: vary, login: c.Login(), proxies: make(map[broadcast.Transport]*broadcasttest.Proxy)}
}

func (h *harness) Transport(t testing.TB) broadcast.Transport {
	t.Helper()
	proxy := broadcasttest.NewProxy(t, h.Addr())
	options := kafka.Options{
		Brokers: []string{h.Addr()},
		// A client learns the brokers' own addresses, so the proxy is put below the dialling.
		Client: append([]kgo.Opt{kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
			if address != h.Addr() { // a broker that was added
				return h.dialDirectly(ctx, network, address)
			}
			return proxy.Dial(ctx, new(net.Dialer))
		})}, h.login...),
	}
	if h.off != 0 {
		options.Client = append(options.Client, kgo.WithHooks(skew(h.off)))
	}
	if h.vary != nil {
		h.vary(&options)
	}
	transport, err := kafka.New(options)
	if err != nil {
		t.Fatal(err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.proxies[transport] = proxy
	return transport
}

func (h *harness) dialDirectly(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err == nil {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.direct = append(h.direct, conn)
	}
	return conn, err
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

const prefix = "nearcache.bus." // the default one

// Trim drops what is stored, as retention does.
func (h *harness) Trim(t testing.TB, topic string) {
	t.Helper()
	request := kmsg.NewPtrDeleteRecordsRequest()
	request.TimeoutMillis = 10_000
	part := kmsg.NewDeleteRecordsRequestTopicPartition()
	part.Offset = -1 // all
	about := kmsg.NewDeleteRecordsRequestTopic()
	about.Topic = prefix + topic
	about.Partitions = append(about.Partitions, part)
	request.Topics = append(request.Topics, about)
	h.administer(t, func(ctx context.Context, client *kgo.Client) error {
		response, err := request.RequestWith(ctx, client)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(response.Topics[0].Partitions[0].ErrorCode)
	})
}

// deleteTopic does what an operator might.
func (h *harness) deleteTopic(t testing.TB, topic string) {
	t.Helper()
	request := kmsg.NewPtrDeleteTopicsRequest()
	request.TimeoutMillis = 10_000
	request.TopicNames = []string{prefix + topic}
	about := kmsg.NewDeleteTopicsRequestTopic()
	about.Topic = new(prefix + topic)
	request.Topics = append(request.Topics, about)
	h.administer(t, func(ctx context.Context, client *kgo.Client) error {
		response, err := request.RequestWith(ctx, client)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(response.Topics[0].ErrorCode)
	})
}

func (h *harness) administer(t testing.TB, do func(context.Context, *kgo.Client) error) {
	t.Helper()
	client, err := kgo.NewClient(append(h.Login(), kgo.SeedBrokers(h.Addr()))...)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := do(ctx, client); err != nil {
		t.Fatal(err)
	}
}

// Narrow sets the brokers' message.max.bytes.
func (h *harness) Narrow(t testing.TB, bytes int) (restore func()) {
	t.Helper()
	return h.configure(t, "message.max.bytes", strconv.Itoa(bytes))
}

// configure changes what holds for all brokers.
func (h *harness) configure(t testing.TB, name, value string) (restore func()) {
	t.Helper()
	set := func(op kmsg.IncrementalAlterConfigOp) {
		request := kmsg.NewPtrIncrementalAlterConfigsRequest()
		resource := kmsg.NewIncrementalAlterConfigsRequestResource()
		resource.ResourceType = kmsg.ConfigResourceTypeBroker
		setting := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
		setting.Name, setting.Value, setting.Op = name, new(value), op
		resource.Configs = append(resource.Configs, setting)
		request.Resources = append(request.Resources, resource)
		h.administer(t, func(ctx context.Context, client *kgo.Client) error {
			response, err := request.RequestWith(ctx, client)
			if err != nil {
				return err
			}
			return kerr.ErrorForCode(response.Resources[0].ErrorCode)
		})
	}
	set(kmsg.IncrementalAlterConfigOpSet)
	return func() { set(kmsg.IncrementalAlterConfigOpDelete) }
}

// skew is the clock of a node, which is off. The client hands over each record as it takes it.
type skew time.Duration

func (s skew) OnProduceRecordBuffered(r *kgo.Record) { r.Timestamp = time.Now().Add(time.Duration(s)) }

// Skew puts the nodes' time into their messages, which the broker looks at.
func (h *harness) Skew(_ testing.TB, off time.Duration) { h.off = off }
