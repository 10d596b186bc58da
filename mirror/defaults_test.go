package mirror_test

import (
	"strconv"
	"testing"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/mirror"
)

func TestNameDefaultsToThePrefix(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := Open(t, OptionsFor(StartMemory(t)))
		for _, prefix := range []string{Prefix + "a:", Prefix + "b:"} {
			_, err := mirror.New(t.Context(), client, mirror.Config[bool]{Prefix: prefix})
			Check(t, err)
		}
		_, err := mirror.New(t.Context(), client, mirror.Config[bool]{Name: Prefix + "a:", Prefix: Prefix + "c:"})
		Mentions(t, err, "Config.Name is "+strconv.Quote(Prefix+"a:"))
		_, err = mirror.New(t.Context(), client, mirror.Config[bool]{})
		Mentions(t, err, "Config.Prefix", "required")
	})
}
