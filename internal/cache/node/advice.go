package node

// This file logs warnings about calls that are probably mistakes. The calls still succeed, because they may be
// intended. No warning contains a key.

import (
	"context"
	"log/slog"
	"strings"

	"github.com/go-nearcache/nearcache/internal/cache/keycodec"
	"github.com/go-nearcache/nearcache/internal/usercode"
)

// AllKeys is documented in the root package.
const AllKeys = "\x00all keys"

// WarnOfAllKeys warns if the prefix of a cache or a mirror begins with AllKeys, which is special only in
// Options.Prefixes. owner names the cache or the mirror.
func (n *Node) WarnOfAllKeys(prefix string, owner slog.Attr) {
	if strings.HasPrefix(prefix, AllKeys) {
		n.Logger.LogAttrs(usercode.Advice(context.Background()), slog.LevelWarn,
			"nearcache: AllKeys is taken literally in Config.Prefix, so other programs' keys and deletions are missed: "+
				"keep AllKeys in Options.Prefixes, and make one cache or mirror for each real prefix", owner)
	}
}

// WarnOfPattern logs a configured prefix that looks like a pattern. owner names the cache, the mirror or the option.
func (n *Node) WarnOfPattern(prefix string, owner slog.Attr) {
	if keycodec.LooksLikePattern(prefix) {
		n.Logger.LogAttrs(usercode.Advice(context.Background()), slog.LevelWarn,
			"nearcache: a prefix is not a pattern, so its * matches only itself: give the literal beginning of the keys",
			owner, slog.String("prefix", prefix))
	}
}

// WarnOnce logs a message, unless this node has logged it before.
func (n *Node) WarnOnce(message string) {
	if _, repeated := n.warned.LoadOrStore(message, true); !repeated {
		n.Logger.LogAttrs(usercode.Advice(context.Background()), slog.LevelWarn, message)
	}
}
