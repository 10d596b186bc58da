package simulation

import (
	"time"

	"github.com/go-nearcache/nearcache"
)

// With the option LimitTTL, a cache would keep its loaded results for an hour. Its loader shortens that to the TTLs of
// the settings, which all checks expect. It also forbids storing one key.

// lengthenTTLs gives loaded results an hour, and leaves written values as they are.
func (s *settings) lengthenTTLs(config *nearcache.Config[value]) {
	config.Entry = func(_ string, v value) nearcache.EntryOptions {
		if v.Load == 0 {
			return nearcache.EntryOptions{}
		}
		return nearcache.EntryOptions{TTL: time.Hour}
	}
	if config.NegativeTTL > 0 && s.reloads() {
		config.NegativeTTL = time.Hour
	}
}

// ttlLimit returns what the loader passes to LimitTTL.
func (s *settings) ttlLimit(i item, r row) time.Duration {
	switch {
	case !r.exists:
		return s.config.NegativeTTL
	case s.forbidsStoring(i):
		return 0
	}
	return s.config.TTL
}

func (s *settings) forbidsStoring(i item) bool { return s.limitsTTL && i.key == largeKey }
