package l2

import (
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/tracking"
)

func TestCompanionKeySharesTheSlot(t *testing.T) {
	for _, key := range []string{"u:1", "u:{a}b", "u:{}", "u:{}{a}", "u:a}b", "u:a{b", "u:}{", "u:{", "u:}{a}"} {
		if name := CompanionKey(key, lagSuffix); tracking.Slot(name) != tracking.Slot(key) || !strings.HasPrefix(name, key+lagSuffix) {
			t.Errorf("%q has the companion %q", key, name)
		}
	}
}

// Nodes of other releases write and read these names.
func TestTombstonesKeepTheirNames(t *testing.T) {
	for key, ending := range map[string]string{"u:1": "{u:1}", "u:{a}b": "", "u:{}": "{u:{}}", "u:a}b": "{u:a}b}", "u:a{b": "{u:a{b}"} {
		if name := tombstoneKey(key, GoneSuffix); name != key+"\x00nearcache\x00gone"+ending {
			t.Errorf("%q has the tombstone %q", key, name)
		}
	}
}
