//go:build full && !kafkabroker

package kafka_test

import (
	"context"
	"crypto/tls"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/kafka"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// provided starts a cluster as providers run them, until the test ends, and a node on it.
func provided(t *testing.T, client []kgo.Opt, options ...kfake.Opt) (*kfake.Cluster, broadcast.Transport) {
	t.Helper()
	cluster, err := kfake.NewCluster(append(options, kfake.NumBrokers(1), kfake.DefaultNumPartitions(1))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	transport, err := kafka.New(kafka.Options{Brokers: cluster.ListenAddrs(), Client: client})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = transport.Close(context.Background()) })
	return cluster, transport
}

// roundTrip sends a frame to the node itself.
func roundTrip(t *testing.T, transport broadcast.Transport) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	r := newCounter()
	if _, err := transport.Listen(ctx, "topic", r); err != nil {
		t.Fatal(err)
	}
	if err := transport.Send(ctx, broadcast.Frame{Topic: "topic", Data: []byte("frame")}); err != nil {
		t.Fatal(err)
	}
	select {
	case <-r.frames:
	case <-ctx.Done():
		t.Fatal("the frame has not arrived")
	}
}

// TestRefusedConfigurations: providers let users set few configurations of a topic, or none.
func TestRefusedConfigurations(t *testing.T) {
	for name, refused := range map[string]string{"of segments": "segment.", "any": ""} {
		for _, answer := range []*kerr.Error{kerr.PolicyViolation, kerr.InvalidConfig} {
			t.Run(name+"/"+answer.Message, func(t *testing.T) {
				cluster, transport := provided(t, nil)
				cluster.Fault(kfake.Fault{
					Keys: []kmsg.Key{kmsg.CreateTopics}, Err: answer, Count: -1,
					When: func(r kmsg.Request) bool {
						for _, config := range r.(*kmsg.CreateTopicsRequest).Topics[0].Configs {
							if strings.HasPrefix(config.Name, refused) {
								return true
							}
						}
						return false
					},
				})
				roundTrip(t, transport)
			})
		}
	}
}

// TestRefusedTopics: a user who may not make topics is told what to do.
func TestRefusedTopics(t *testing.T) {
	for _, answer := range []*kerr.Error{kerr.TopicAuthorizationFailed, kerr.ClusterAuthorizationFailed, kerr.PolicyViolation} {
		t.Run(answer.Message, func(t *testing.T) {
			cluster, transport := provided(t, nil)
			cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.CreateTopics}, Err: answer, Count: -1})
			err := transport.Send(t.Context(), broadcast.Frame{Topic: "topic", Data: []byte("frame")})
			if !errors.Is(err, broadcast.ErrRejected) || !strings.Contains(err.Error(), "Options.Existing") {
				t.Errorf("send gave %v, want ErrRejected and the remedy", err)
			}
		})
	}
}

// TestCompactedTopic: a topic that somebody has made with cleanup.policy=compact takes no messages without a key. The error says what to change.
func TestCompactedTopic(t *testing.T) {
	cluster, transport := provided(t, nil)
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.InvalidRecord, Count: -1})
	err := transport.Send(t.Context(), broadcast.Frame{Topic: "topic", Data: []byte("frame")})
	if !errors.Is(err, broadcast.ErrRejected) || !strings.Contains(err.Error(), "cleanup.policy=delete") {
		t.Errorf("send gave %v, want ErrRejected and the remedy", err)
	}
}

// TestPermissions: the documented ACLs are enough, and a subscriber without Read is told so.
func TestPermissions(t *testing.T) {
	user := func(name string, operations ...kmsg.ACLOperation) kfake.Opt {
		acls := []kfake.ACL{{Resource: kmsg.ACLResourceTypeGroup, Name: "web-0", Pattern: kmsg.ACLResourcePatternTypeLiteral, Operation: kmsg.ACLOperationRead, Allow: true}}
		for _, operation := range append(operations, kmsg.ACLOperationDescribe, kmsg.ACLOperationWrite, kmsg.ACLOperationCreate) {
			acls = append(acls, kfake.ACL{Resource: kmsg.ACLResourceTypeTopic, Name: prefix, Pattern: kmsg.ACLResourcePatternTypePrefixed, Operation: operation, Allow: true})
		}
		return kfake.User("PLAIN", name, "secret", acls...)
	}
	as := func(name string) kgo.Opt { return kgo.SASL(plain.Auth{User: name, Pass: "secret"}.AsMechanism()) }
	cluster, writer := provided(t, []kgo.Opt{as("writer")}, kfake.EnableSASL(), kfake.EnableACLs(), user("writer"), user("reader", kmsg.ACLOperationRead))
	if _, err := writer.Listen(t.Context(), "topic", newCounter()); !errors.Is(err, broadcast.ErrRejected) || !strings.Contains(err.Error(), "Read") {
		t.Errorf("listen without Read gave %v, want ErrRejected and the remedy", err)
	}
	roundTrip(t, member(t, cluster, as("reader")))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err := cluster.WaitGroupInfo(ctx, "web-0", func(group *kfake.GroupInfo) bool {
		return group != nil && len(group.Members) == 1 && group.Commits[prefix+"topic"][0].Offset == 1
	})
	if err != nil {
		t.Errorf("the group does not show the node's position: %v", err)
	}
}

// member makes a node with the group "web-0".
func member(t *testing.T, cluster *kfake.Cluster, client ...kgo.Opt) broadcast.Transport {
	t.Helper()
	transport, err := kafka.New(kafka.Options{Brokers: cluster.ListenAddrs(), Client: client, Group: "web-0"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = transport.Close(context.Background()) })
	return transport
}

// TestGroupWithoutAssignment: a node receives while its group gives it no partition, as after a crash under the same name.
func TestGroupWithoutAssignment(t *testing.T) {
	cluster, _ := provided(t, nil)
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.JoinGroup, kmsg.ConsumerGroupHeartbeat}, TopLevel: true, Err: kerr.CoordinatorLoadInProgress, Count: -1})
	roundTrip(t, member(t, cluster))
}

// TestSecured: SASL over TLS, and a rack, as a provider's cluster in several zones wants them.
func TestSecured(t *testing.T) {
	authority, err := redistest.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	certificate, err := authority.Issue("broker")
	if err != nil {
		t.Fatal(err)
	}
	_, transport := provided(t, []kgo.Opt{
		kgo.DialTLSConfig(&tls.Config{RootCAs: authority.Pool()}),
		kgo.SASL(scram.Auth{User: "service", Pass: "secret"}.AsSha256Mechanism()),
		kgo.Rack("zone-a"),
	}, kfake.TLS(&tls.Config{Certificates: []tls.Certificate{certificate}}), kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-256", "service", "secret"))
	roundTrip(t, transport)
}
