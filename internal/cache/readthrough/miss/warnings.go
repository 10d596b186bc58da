package miss

import (
	"context"
	"log/slog"

	"github.com/go-nearcache/nearcache/internal/base/usercode"
)

// A Mistake is a probable mistake of the program, of which each cache warns at most once. The call still succeeds,
// because it may be intended.
type Mistake uint32

// The mistakes. Each is one bit, because a client may have thousands of caches.
const (
	OneRowError       Mistake = 1 << iota // LoadMany returns Config.NotFound for several keys
	UnnamedFailure                        // LoadMany returns values beside a failure that names no key
	OtherKeys                             // LoadMany returns none of the requested keys, but others
	OtherUUID                             // LoadMany returns a UUID in lower case for one in upper case
	UndeclaredAbsence                     // a loader returns sql.ErrNoRows, and Config.NotFound is nil
	UnitlessTTL                           // Config.Entry returns For(300)
	UnitlessLimit                         // LimitTTL gets 300
	UnrequestedLimit                      // LimitTTL gets a key that the loader was not asked for
	PatternTag                            // InvalidateTag gets "tenant:*"
	DoubledPrefix                         // a write gets "user:42" in place of "42"
	OnlyTransactions                      // all loads run in transactions, so nothing is cached
)

// MayWarn reports whether the warning of a mistake is neither logged nor excused.
func (n *Notes) MayWarn(m Mistake) bool { return Mistake(n.settled.Load())&m == 0 }

// Excuse turns off the warning of a mistake, because the program has shown that it means what it does.
func (n *Notes) Excuse(m Mistake) {
	if n.MayWarn(m) {
		n.settled.Or(uint32(m))
	}
}

// WarnOnce logs the warning of a mistake, unless it is already logged or excused. The message must contain no key.
func (n *Notes) WarnOnce(m Mistake, message string) {
	if n.MayWarn(m) && Mistake(n.settled.Or(uint32(m)))&m == 0 {
		n.logger.LogAttrs(usercode.Advice(context.Background()), slog.LevelWarn, message,
			slog.String("cache", n.cache))
	}
}
