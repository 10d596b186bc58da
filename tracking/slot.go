package tracking

import (
	"github.com/go-nearcache/nearcache/internal/wire/keyslot"
)

// Slot returns the cluster slot of a key, which may be given in parts. It uses the CRC16 of the hash tag, or of the
// whole key if there is no tag (https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/).
func Slot(parts ...string) int { return keyslot.Of(parts...) }
