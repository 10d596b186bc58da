package write_test

import (
	"context"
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

func TestUpdateKeepsALongerTTL(t *testing.T) {
	const day = 24 * time.Hour
	save := func(context.Context, string, string) error { return nil }
	byValue := func(string, string) nearcache.EntryOptions { return nearcache.EntryOptions{TTL: 3 * day} }
	for name, c := range map[string]struct {
		config    stringConfig
		set, want time.Duration
		options   []nearcache.WriteOption
	}{
		"longer":     {set: 30 * day, want: 30*day - time.Minute},
		"shorter":    {set: time.Hour, want: day},
		"on purpose": {set: 30 * day, want: 2 * day, options: []nearcache.WriteOption{nearcache.TTL(2 * day)}},
		"Entry":      {set: 30 * day, want: 3 * day, config: stringConfig{Entry: byValue}},
		"Store":      {set: 30 * day, want: day, config: stringConfig{Store: save}},
		"StaleWhileRevalidate": {
			set: 30 * day, want: 31*day - time.Minute,
			config: stringConfig{Load: FromSource, StaleWhileRevalidate: day, DetachedRefresh: true},
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			c.config.TTL = day
			logins := NewCache(t, Open(t, OptionsFor(server)), c.config)
			Check(t, logins.Set(t.Context(), "k", "ada", nearcache.TTL(c.set)))
			for range 2 {
				time.Sleep(time.Minute / 2)
				_, err := logins.Update(t.Context(), "k", appendMark, c.options...)
				Check(t, err)
			}
			if left := Remaining(t, server, Prefix+"k"); (left - c.want).Abs() > time.Second {
				t.Errorf("the login has %v left, want %v", left, c.want)
			}
		})
	}
}

func appendMark(text string, _ bool) (string, error) { return text + "!", nil }

func TestUpdateKeepsALongerTTLOfATaggedItem(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		logins := NewTagged(t, Open(t, OptionsFor(StartMemory(t))), stringConfig{TTL: time.Second})
		Check(t, logins.Set(t.Context(), lateKey, "ada", nearcache.TTL(time.Hour)))
		_, err := logins.Update(t.Context(), lateKey, appendMark)
		Check(t, err)
		time.Sleep(time.Minute)
		WantTagged(t, logins, lateKey, "ada!")
	})
}

func TestUpdateGivesAKeyWithoutATTLOne(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		logins := NewCache(t, Open(t, OptionsFor(server)), stringConfig{TTL: time.Hour})
		server.Do(t, "SET", Prefix+"k", `"ada"`)
		_, err := logins.Update(t.Context(), "k", appendMark)
		Check(t, err)
		if left := Remaining(t, server, Prefix+"k"); left != time.Hour {
			t.Errorf("the login has %v left", left)
		}
	})
}
