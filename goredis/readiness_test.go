package goredis_test

import (
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
)

func (p *namedPair) wantServing(want bool, when string) {
	p.Helper()
	if health := p.client.Health(); health.Serving != want {
		p.Errorf("Serving is %t %s: %s", health.Serving, when, health.Reason)
	}
}

func TestReadinessAfterAStartWithoutRedis(t *testing.T) {
	for name, disabled := range map[string][]string{"with tracking": nil, "without tracking": {"CLIENT"}} {
		t.Run(name, func(t *testing.T) {
			withNamedPair(t, func(p *namedPair) {
				p.old.client.Refuse(memory.All)
				p.old.near.Refuse(memory.All)
				p.open(redis.Options{}, nearcache.Options{StartWithoutRedis: true})
				p.wantServing(true, "before any read")
				_ = p.rdb.Get(p.Context(), "test:k")
				p.wantServing(false, "after a failed read")

				p.next.Disable(disabled...)
				p.lead(p.next)
				time.Sleep(3 * time.Second)
				p.wantServing(true, "after the outage")
				p.want(p.Context(), "new")
			})
		})
	}
}

func TestNodeServesIfOnlyGoRedisReachesRedis(t *testing.T) {
	withNamedPair(t, func(p *namedPair) {
		p.old.near.Refuse(memory.All)
		p.open(redis.Options{}, nearcache.Options{StartWithoutRedis: true})
		p.want(p.Context(), "old")
		p.wantServing(true, "after an answered read")
	})
}
