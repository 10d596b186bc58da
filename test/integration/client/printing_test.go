package client_test

import (
	"crypto/tls"
	"testing"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/tracking"
)

func TestPrintedOptionsHideTheirSecrets(t *testing.T) {
	t.Parallel()
	const secret, host, mistaken = "hunter2", "cache.invalid:6379", "redis://app:hunter2@cache.invalid"
	redis := rueidis.ClientOption{
		InitAddress: []string{host, mistaken},
		Password:    secret,
		Sentinel:    rueidis.SentinelOption{Password: secret},
		Standalone:  rueidis.StandaloneOption{ReplicaAddress: []string{host + ",password=" + secret}},
		TLSConfig:   &tls.Config{Certificates: []tls.Certificate{{PrivateKey: []byte(secret)}}},
	}
	pubSub := broadcast.RedisOptions{Client: redis, Prefix: "shop:"}
	testutil.PrintsWithout(t, nearcache.Options{Redis: redis, Name: "shop"}, secret, host, "shop")
	testutil.PrintsWithout(t, tracking.Options{Redis: redis, Prefixes: []string{"shop:"}}, secret, host, "shop:")
	testutil.PrintsWithout(t, pubSub, secret, host, "shop:")
	testutil.PrintsWithout(t, broadcast.RedisStreamsOptions{RedisOptions: pubSub, MaxLength: 4711}, secret, host, "4711")
	if redis.InitAddress[1] != mistaken {
		t.Errorf("printing has changed an address to %q", redis.InitAddress[1])
	}
}
