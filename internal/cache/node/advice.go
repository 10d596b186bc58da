package node

import (
	"context"
	"log/slog"
	"strings"

	"github.com/go-nearcache/nearcache/internal/usercode"
)

// AllKeys is documented in the root package.
const AllKeys = "\x00all keys"

// WarnOfAllKeys logs a prefix that begins with AllKeys. It is not refused, because programs may have stored data under it.
// owner names the cache or the mirror.
func (n *Node) WarnOfAllKeys(prefix string, owner slog.Attr) {
	if strings.HasPrefix(prefix, AllKeys) {
		n.Logger.LogAttrs(usercode.Advice(context.Background()), slog.LevelWarn,
			"nearcache: AllKeys is taken literally in Config.Prefix, so other programs' keys and deletions are missed: "+
				"keep AllKeys in Options.Prefixes, and make one cache or mirror for each real prefix", owner)
	}
}
