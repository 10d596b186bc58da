package rabbitmq

import (
	"strings"

	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
)

// Names of exchanges and queues. RabbitMQ takes up to 255 bytes, removes line ends from them without a word, and its
// tools show anything but plain text badly, so topics are encoded.
const (
	topicName  = "topic."  // the fanout exchange of a topic
	nodeName   = "node."   // the queue of a node
	streamName = "stream." // the stream of a topic, and the exchange before it

	maxPrefix  = 60
	maxEncoded = 180
	maxNode    = 100

	randomLength = 13 // characters of 5 bits at the end of a queue's name
)

// encode maps a name of any bytes to one of at most limit plain characters, one to one: a different name gives a different
// result. A name that is too long ends in a hash of the whole, after a tilde, which is nowhere else.
func encode(name string, limit int) string {
	keep := func(name string, i int) bool { return isPlain(name[i]) }
	return plumbing.Shorten(plumbing.Escape(name, '%', keep), name, "~", limit)
}

func isPlain(b byte) bool { return plumbing.Alphanumeric(b) || strings.IndexByte("-_.:", b) >= 0 }
