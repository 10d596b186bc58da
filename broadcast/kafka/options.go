package kafka

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
)

// Options configure [New]. Only Brokers is required. A zero field takes its default.
type Options struct {
	// Brokers are the "host:port" addresses of the bootstrap brokers. The clients discover the other brokers. Required.
	Brokers []string

	// Client holds further options for the transport's Kafka clients, such as kgo.DialTLSConfig, kgo.SASL or
	// kgo.WithLogger. The transport sets the topics, offsets and acknowledgements itself.
	Client []kgo.Opt

	// Prefix begins the name of each Kafka topic, so that several fleets can share a cluster. It has up to 60 letters,
	// digits, "-" and ".", and must be the same on all nodes. Default "nearcache.bus.".
	Prefix string

	// TopicName maps each topic of the bus to a distinct Kafka topic. It must be the same on all nodes. Default: Prefix
	// and the topic, with forbidden characters in hexadecimal.
	TopicName func(topic string) string

	// Existing stops the transport from creating topics, for clusters where an operator creates them. While a topic is
	// missing, publishing to it fails and subscribing waits. A topic needs cleanup.policy=delete,
	// message.timestamp.type=LogAppendTime and one partition; further partitions are not used. Default false: the
	// transport creates each topic on first use.
	Existing bool

	// ReplicationFactor applies to the topics that the transport creates. Default: the cluster's default.
	ReplicationFactor int

	// Retention and RetentionBytes apply to the topics that the transport creates. A node can fall that far behind
	// without a loss. Kafka drops whole segments, of an eighth of RetentionBytes but at least 1 MiB. Defaults 1 h and
	// 128 MiB; at least 1 min and 1 MiB.
	Retention      time.Duration
	RetentionBytes int64

	// Group names a consumer group to which this node commits its offsets, so that tools show its lag. Each node needs
	// a different name. Delivery never depends on the group, and only kgo.WithLogger shows its errors. Default: no
	// group.
	Group string
}

const (
	defaultPrefix = "nearcache.bus."
	minSegment    = 1 << 20 // the smallest segment.bytes that Kafka allows

	// maxFrame is the largest payload of a record. Its batch fits in 1,000,012 bytes, which both the brokers and
	// franz-go accept by default.
	maxFrame = 1_000_012 - batchOverhead
)

// validate returns the options with their defaults filled in.
func (o Options) validate() (Options, error) {
	if len(o.Brokers) == 0 {
		return o, fmt.Errorf(`kafka: Options.Brokers is empty: it needs at least one address, such as "localhost:9092"`)
	}
	o.Prefix = cmp.Or(o.Prefix, defaultPrefix)
	if len(o.Prefix) > maxPrefix || strings.ContainsFunc(o.Prefix, func(r rune) bool { return r > 127 || !isPlain(byte(r)) && r != '.' }) {
		return o, fmt.Errorf(`kafka: Options.Prefix is %q: up to %d letters, digits, "-" and "." are allowed`, o.Prefix, maxPrefix)
	}
	if o.TopicName == nil {
		o.TopicName = func(topic string) string { return o.Prefix + encode(topic, maxEncoded) }
	}
	if o.ReplicationFactor < 0 || o.ReplicationFactor > 1<<15-1 {
		return o, fmt.Errorf("kafka: Options.ReplicationFactor is %d: it cannot be negative", o.ReplicationFactor)
	}
	err := cmp.Or(
		plumbing.Default("kafka: Options.Retention", &o.Retention, time.Hour, time.Minute),
		plumbing.Default("kafka: Options.RetentionBytes", &o.RetentionBytes, 128<<20, 1<<20),
	)
	return o, err
}
