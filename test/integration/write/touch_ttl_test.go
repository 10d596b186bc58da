package write_test

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestTouchShortensOnlyWithItsOption(t *testing.T) {
	const day = 24 * time.Hour
	test := func(t *testing.T, server Redis) {
		logins := NewCache(t, Open(t, OptionsFor(server)), stringConfig{TTL: day})
		for name, c := range map[string]struct {
			set, want time.Duration
			options   []nearcache.WriteOption
		}{
			"longer":     {set: 30 * day, want: 30 * day},
			"shorter":    {set: time.Hour, want: day},
			"on purpose": {set: 30 * day, want: 2 * day, options: []nearcache.WriteOption{nearcache.TTL(2 * day)}},
		} {
			Check(t, logins.Set(t.Context(), name, "ada", nearcache.TTL(c.set)))
			Check(t, logins.Touch(t.Context(), name, c.options...))
			if left := Remaining(t, server, Prefix+name); left > c.want || left < c.want*3/4 {
				t.Errorf("%s: the login has %v left, want %v", name, left, c.want)
			}
		}
	}
	t.Run("Redis", func(t *testing.T) { test(t, StartRedis(t)) })
	RunVirtual(t, "in memory", func(t *testing.T) { test(t, StartMemory(t)) })
}
