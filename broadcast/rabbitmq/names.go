package rabbitmq

import (
	"strings"

	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
)

// Parts and length limits of the names of exchanges and queues. Topics are escaped and shortened, because RabbitMQ
// allows only 255 bytes and silently removes line breaks. Its tools also display only plain text well.
const (
	topicName  = "topic."  // the fanout exchange of a topic
	nodeName   = "node."   // the queue of a node
	streamName = "stream." // the stream of a topic, and the exchange that routes to it

	maxPrefix  = 60
	maxEncoded = 180
	maxNode    = 100

	randomLength = 13 // the length of a queue name's random suffix, in base32 characters
)

// encode percent-encodes a name, which may contain any bytes, for use in the name of an exchange or queue. Different
// names give different results. A result longer than limit is cut, and ends in "~" and a hash of the whole name. No
// other result contains "~".
func encode(name string, limit int) string {
	keep := func(name string, i int) bool { return isPlain(name[i]) }
	return plumbing.Shorten(plumbing.Escape(name, '%', keep), name, "~", limit)
}

func isPlain(b byte) bool { return plumbing.Alphanumeric(b) || strings.IndexByte("-_.:", b) >= 0 }
