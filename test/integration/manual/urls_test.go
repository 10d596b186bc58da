package manual_test

import (
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
)

func TestTheURLsMeanWhatTheirLabelsSay(t *testing.T) {
	t.Parallel()
	type meaning struct {
		addresses                          int
		password, sentinelPassword, master string
	}
	page := read(t, "docs/servers.md")
	for label, want := range map[string]meaning{
		"one server": {addresses: 1, password: "PASSWORD"},
		"a cluster":  {addresses: 2, password: "PASSWORD"},
		"Sentinel":   {addresses: 2, password: "PRIMARY_PASSWORD", sentinelPassword: "SENTINEL_PASSWORD", master: "main"},
	} {
		_, rest, _ := strings.Cut(page, "\n"+label+"  ")
		url, _, _ := strings.Cut(rest, "\n")
		options, err := nearcache.ParseURL(url)
		check(t, err)
		redis := options.Redis
		got := meaning{len(redis.InitAddress), redis.Password, redis.Sentinel.Password, redis.Sentinel.MasterSet}
		if got != want || redis.TLSConfig == nil {
			t.Errorf("%s: %s gives %+v, and TLS is %t; want %+v with TLS", label, url, got, redis.TLSConfig != nil, want)
		}
	}
}
