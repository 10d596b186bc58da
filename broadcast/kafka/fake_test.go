//go:build full && !kafkabroker

package kafka_test

import (
	"bytes"
	"context"
	"math"
	"net"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/ports"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// startCluster starts what the tests run on. With the build tag kafkabroker that is a real broker.
func startCluster(t testing.TB) cluster {
	t.Helper()
	return newFakeCluster(t)
}

// fakeCluster speaks Kafka's protocol within the test, and keeps its data over a restart.
type fakeCluster struct {
	dir      string
	port     int
	versions *kversion.Versions // the newest that it speaks; nil: all
	live     *kfake.Cluster
}

const operator, operatorsPassword = "operator", "secret"

// Login is the operator's.
func (c *fakeCluster) Login() []kgo.Opt {
	return []kgo.Opt{kgo.SASL(plain.Auth{User: operator, Pass: operatorsPassword}.AsMechanism())}
}

func newFakeCluster(t testing.TB) *fakeCluster {
	t.Helper()
	c := &fakeCluster{dir: t.TempDir(), port: ports.ForTest(t).Number}
	c.Start(t)
	t.Cleanup(func() {
		if c.live != nil {
			c.live.Close()
		}
	})
	return c
}

func (c *fakeCluster) Addr() string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(c.port)) }

func (c *fakeCluster) Stop(testing.TB) {
	c.live.Close()
	c.live = nil
}

func (c *fakeCluster) Start(t testing.TB) {
	t.Helper()
	options := []kfake.Opt{
		kfake.Ports(c.port), kfake.DataDir(c.dir), kfake.DefaultNumPartitions(1),
		kfake.EnableSASL(), kfake.Superuser("PLAIN", operator, operatorsPassword), kfake.Superuser("PLAIN", "node", "renewed"),
	}
	if c.versions != nil {
		options = append(options, kfake.MaxVersions(c.versions))
	}
	live, err := kfake.NewCluster(options...)
	if err != nil {
		t.Fatal(err)
	}
	// Kafka answers for every partition of a Fetch, but kfake omits those that follow once MaxBytes is reached.
	live.ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		r.(*kmsg.FetchRequest).MaxBytes = math.MaxInt32
		return nil, nil, false
	})
	c.live = live
}

// conforming returns what the suite runs on.
func conforming(h *harness) broadcasttest.Harness {
	f := &fakeHarness{harness: h}
	f.login = []kgo.Opt{kgo.SASL(plain.Plain(func(context.Context) (plain.Auth, error) {
		if f.renewed.Load() {
			return plain.Auth{User: "node", Pass: "renewed"}, nil
		}
		return plain.Auth{User: operator, Pass: operatorsPassword}, nil
	}))}
	return f
}

// fakeHarness adds the faults that the fake cluster can be brought to.
type fakeHarness struct {
	*harness
	renewed atomic.Bool // nodes have the new credentials
}

func (h *fakeHarness) fake() *fakeCluster { return h.cluster.(*fakeCluster) }

// Expire ends the first credentials.
func (h *fakeHarness) Expire(t testing.TB) (renew func()) {
	h.fake().live.Fault(kfake.Fault{
		Keys: []kmsg.Key{kmsg.SASLAuthenticate}, TopLevel: true, Err: kerr.SaslAuthenticationFailed, Count: -1,
		When: func(r kmsg.Request) bool {
			return bytes.Contains(r.(*kmsg.SASLAuthenticateRequest).SASLAuthBytes, []byte(operatorsPassword))
		},
	})
	h.Break(t)
	return func() { h.renewed.Store(true) }
}

// Forbid refuses every request about the topic.
func (h *fakeHarness) Forbid(_ testing.TB, topic string) (allow func()) {
	return h.fake().live.Fault(kfake.Fault{Topic: "nearcache.bus." + topic, Err: kerr.TopicAuthorizationFailed, Count: -1}).Remove
}

// ForbidReading refuses only fetches, as a broker does for a user who may write.
func (h *fakeHarness) ForbidReading(_ testing.TB, topic string) (allow func()) {
	return h.fake().live.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Topic: prefix + topic, Err: kerr.TopicAuthorizationFailed, Count: -1}).Remove
}

// Promote adds a broker, and makes it the leader of the topic.
func (h *fakeHarness) Promote(t testing.TB, topic string) {
	t.Helper()
	next, _, err := h.fake().live.AddNode(-1, ports.ForTest(t).Number)
	testutil.Check(t, err)
	testutil.Check(t, h.fake().live.MoveTopicPartition(prefix+topic, 0, next))
}

// Remove takes the leader of the topic out of the cluster. Its connections stay open.
func (h *fakeHarness) Remove(t testing.TB, topic string) {
	t.Helper()
	h.Promote(t, topic) // the first broker stays, because new nodes start there
	old := h.fake().live.LeaderFor(prefix+topic, 0)
	fetched := h.fake().live.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Nodes: []int32{old}, Observe: true, Count: -1})
	ctx, cancel := context.WithTimeout(t.Context(), testutil.Patience)
	defer cancel()
	testutil.Check(t, fetched.Wait(ctx, 20))
	h.Promote(t, topic)
	testutil.Check(t, h.fake().live.RemoveNode(old))
}

// Misconfigure answers as a broker does for a compacted topic, which takes no record without a key.
func (h *fakeHarness) Misconfigure(_ testing.TB, topic string) {
	h.fake().live.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: "nearcache.bus." + topic, Err: kerr.InvalidRecord, Count: -1})
}

// Alarm lets too few replicas be in sync.
func (h *fakeHarness) Alarm(testing.TB) (end func()) {
	fault := h.fake().live.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.NotEnoughReplicas, Count: -1})
	return fault.Remove
}

func (h *fakeHarness) RefuseWrites(t testing.TB) (accept func()) { return h.Alarm(t) }

// StopMember is Remove, which takes the former leader out of three brokers, and then breaks the connections.
func (h *fakeHarness) StopMember(t testing.TB, topic string) {
	t.Helper()
	h.Remove(t, topic)
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, conn := range h.direct {
		_ = conn.Close() // its client may have closed it
	}
}

// Upgrade goes back to a version that gives topics no IDs, and from there to the newest.
func (h *fakeHarness) Upgrade(t testing.TB) {
	t.Helper()
	for _, versions := range []*kversion.Versions{kversion.V2_7_0(), nil} {
		h.fake().Stop(t)
		h.fake().versions = versions
		h.fake().Start(t)
		published := h.fake().live.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Observe: true, Count: -1})
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := published.Wait(ctx, 20); err != nil {
			t.Fatalf("nodes do not publish to another version of the broker: %v", err)
		}
	}
}

// Skew also makes the cluster look at timestamps, as a real one does.
func (h *fakeHarness) Skew(t testing.TB, off time.Duration) {
	t.Helper()
	if fake := h.fake(); fake.versions == nil {
		fake.Stop(t)
		fake.versions = kversion.V3_9_0() // later ones name topics by their IDs, which brokersClock does not know
		fake.Start(t)
		clock := brokersClock{types: make(map[string]string)}
		clock.install(fake.live)
	}
	h.harness.Skew(t, off)
}
