package natsbus

import (
	"strings"

	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
)

const (
	topicName  = "topic."  // follows Options.Prefix in the subjects of core NATS
	streamName = "stream." // follows Options.Prefix in the subjects that JetStream stores
)

// encode turns a bus topic, which may contain any bytes, into valid subject tokens. Different topics get different
// results. Letters, digits and "-_:" stay as they are. So does a dot between two such characters, which separates
// tokens. Any other byte becomes "%" and two hexadecimal digits, so that the subject has no wildcard and no empty
// token.
func encode(name string) string { return plumbing.Escape(name, '%', isKept) }

// isKept reports whether name[i] can appear in a subject without escaping.
func isKept(name string, i int) bool {
	if name[i] != '.' {
		return isPlain(name[i])
	}
	return i > 0 && i < len(name)-1 && isPlain(name[i-1]) && isPlain(name[i+1])
}

func isPlain(b byte) bool { return plumbing.Alphanumeric(b) || strings.IndexByte("-_:", b) >= 0 }
