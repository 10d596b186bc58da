package goredis_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
)

// A namedPair is two servers behind a name, which go-redis and the node resolve separately.
type namedPair struct {
	bubble
	old, next          *host
	forClient, forNode atomic.Pointer[host]
	dials              atomic.Int64 // of go-redis
	dialTime           atomic.Int64 // of go-redis, as a time.Duration
	client             *nearcache.Client
	hookOnly           bool
}

// withNamedPair runs a test in virtual time, for Attach and for NewHook. The name leads to the old server.
func withNamedPair(t *testing.T, test func(*namedPair)) {
	for name, hookOnly := range map[string]bool{"Attach": false, "NewHook": true} {
		t.Run(name, func(t *testing.T) {
			withHosts(t, func(t *testing.T, newHost func(int, string) *host) {
				p := &namedPair{bubble: bubble{T: t}, old: newHost(1, "old"), next: newHost(2, "new"), hookOnly: hookOnly}
				p.lead(p.old)
				test(p)
			})
		})
	}
}

func (p *namedPair) lead(to *host) {
	p.forClient.Store(to)
	p.forNode.Store(to)
}

func (p *namedPair) open(redisOptions redis.Options, options nearcache.Options) {
	redisOptions.Addr = "127.0.0.1:1"
	redisOptions.PoolSize = 1000 // a call that waits for the pool reuses a global timer, which virtual time forbids
	redisOptions.Dialer = func(context.Context, string, string) (net.Conn, error) {
		p.dials.Add(1)
		time.Sleep(time.Duration(p.dialTime.Load()))
		h := p.forClient.Load()
		return h.dial(h.client)
	}
	p.rdb = redis.NewClient(&redisOptions)
	p.Cleanup(func() { _ = p.rdb.Close() })

	options.Prefixes, options.Redis.InitAddress = []string{"test:"}, []string{redisOptions.Addr}
	options.Redis.DialCtxFn = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
		h := p.forNode.Load()
		return h.dial(h.near)
	}
	var err error
	p.client, err = nearcache.Open(p.Context(), options)
	check(p, err)
	p.Cleanup(func() { check(p, p.client.Close(context.Background())) })
	if p.hookOnly {
		hook, err := goredis.NewHook(p.client)
		check(p, err)
		p.rdb.AddHook(hook)
	} else {
		_, err = goredis.AttachTo(p.client, p.rdb)
		check(p, err)
	}
}

// wantHits reads for two seconds. L1 must answer nearly all reads.
func (p *namedPair) wantHits(value string) {
	p.Helper()
	before := p.client.Stats().Caches["rueidis"].LocalHits
	for range 100 {
		p.want(p.Context(), value)
		time.Sleep(20 * time.Millisecond)
	}
	if got := p.client.Stats().Caches["rueidis"].LocalHits - before; got < 90 {
		p.Fatalf("%d of 100 reads hit", got)
	}
}

// demote opens the client, fills L1, and returns when the node has noticed the old server's demotion.
func (p *namedPair) demote(options nearcache.Options) {
	const backoff = 21 * time.Millisecond // go-redis's default is random, and so would be the number of dials
	p.open(redis.Options{MinRetryBackoff: backoff, MaxRetryBackoff: backoff}, options)
	p.wantHits("old")
	p.old.SetDemoted(true)
	for p.client.Health().Ready {
		time.Sleep(time.Millisecond)
	}
}

// keepReading starts a read every 5 ms for a period, and does not wait for the reads.
func (p *namedPair) keepReading(period time.Duration, judge func(value string, err error, took time.Duration)) {
	var reads sync.WaitGroup
	p.Cleanup(reads.Wait)
	for end := time.Now().Add(period); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		reads.Go(func() {
			began := time.Now()
			value, err := p.rdb.Get(context.Background(), "test:k").Result()
			judge(value, err, time.Since(began))
		})
	}
}

func (p *namedPair) wantNoOld(value string, _ error, _ time.Duration) {
	if value == "old" {
		p.Error("the demoted server has answered")
	}
}

func (p *namedPair) wantNew(value string, err error, _ time.Duration) {
	if value != "new" {
		p.Errorf("read %q, %v", value, err)
	}
}

func TestReadsFailQuicklyUntilTheNameMoves(t *testing.T) {
	withNamedPair(t, func(p *namedPair) {
		p.demote(nearcache.Options{})
		p.keepReading(time.Second, p.wantNoOld)
		before := p.dials.Load()
		p.keepReading(3*time.Second, p.wantNoOld)
		var wrong, commands atomic.Int64
		p.old.client.Observe(func([]string) { commands.Add(1) })
		p.keepReading(3*time.Second, func(value string, err error, took time.Duration) {
			namesCause := errors.Is(err, nearcache.ErrUnavailable) && strings.Contains(err.Error(), "a replica")
			if value != "" || !namesCause || took > 200*time.Millisecond {
				wrong.Add(1)
			}
		})
		if dials := p.dials.Load() - before; dials > 130 {
			p.Errorf("%d dials in 6 s, want about ten a second", dials)
		}
		if commands.Load() > 600 {
			p.Errorf("600 reads have sent %d commands", commands.Load())
		}
		p.want(goredis.FromRedis(p.Context()), "old")
		check(p, p.rdb.Get(p.Context(), "other").Err(), redis.Nil)
		time.Sleep(time.Minute)
		if wrong.Load() > 0 {
			p.Errorf("%d of 600 reads have not failed quickly and clearly", wrong.Load())
		}

		p.lead(p.next)
		time.Sleep(3 * time.Second)
		p.wantHits("new")
	})
}

func TestReadsOutlastASlightlyLateName(t *testing.T) {
	withNamedPair(t, func(p *namedPair) {
		p.demote(nearcache.Options{})
		p.keepReading(50*time.Millisecond, p.wantNew)
		p.lead(p.next)
	})
}

func TestReadsFindThePrimaryBeforeTracking(t *testing.T) {
	withNamedPair(t, func(p *namedPair) {
		p.demote(nearcache.Options{})
		time.Sleep(time.Second)
		p.keepReading(time.Second, p.wantNoOld)
		var pings sync.WaitGroup // they leave idle connections, which reads must drop before go-redis dials
		for range 50 {
			pings.Go(func() { p.rdb.Ping(p.Context()) })
		}
		pings.Wait()
		p.forClient.Store(p.next)
		p.keepReading(700*time.Millisecond, p.wantNoOld)
		p.keepReading(3*time.Second, p.wantNew)
	})
}

func TestServeStaleAnswersUntilTheNameMoves(t *testing.T) {
	withNamedPair(t, func(p *namedPair) {
		p.demote(nearcache.Options{OnDisconnect: nearcache.ServeStale, StaleLimit: 10 * time.Second})
		p.old.set(p.T, "test:k", "the replica's")
		for range 8 {
			time.Sleep(time.Second)
			p.want(p.Context(), "old")
			if value, err := p.rdb.Get(goredis.Fresh(p.Context()), "test:k").Result(); err == nil {
				p.Errorf("a fresh read returns %q", value)
			}
		}
		time.Sleep(3 * time.Second)
		if value, err := p.rdb.Get(p.Context(), "test:k").Result(); err == nil {
			p.Errorf("a read after StaleLimit returns %q", value)
		}
		p.lead(p.next)
		time.Sleep(5 * time.Second)
		p.wantHits("new")
	})
}
