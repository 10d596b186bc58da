//go:build full

package goredis_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// lateValue begins the values whose replies a stall delays.
const lateValue = "late value of "

// A stall ends a call's context when its reply is about to arrive.
type stall struct {
	cancel context.CancelFunc
	over   chan struct{}
	socket bool // the read fails, because go-redis times out through the deadline of its socket
}

// A readBuffer holds a pipeline of GETs. A worker fills the same memory again for each pipeline.
type readBuffer interface {
	fill(keys []string)
	send(ctx context.Context) (values []string) // "" for a failed read
}

type goRedisBuffer struct {
	rdb    redis.UniversalClient
	memory []byte
	keys   []string // they point into memory, as Fiber's strings do
}

func (b *goRedisBuffer) fill(keys []string) {
	b.memory = append(b.memory[:0], strings.Join(keys, " ")...)
	b.keys = slices.AppendSeq(b.keys[:0], strings.FieldsSeq(rueidis.BinaryString(b.memory)))
}

func (b *goRedisBuffer) send(ctx context.Context) []string {
	if len(b.keys) == 1 {
		return []string{b.rdb.Get(ctx, b.keys[0]).Val()}
	}
	pipe := b.rdb.Pipeline()
	reads := lists.Map(b.keys, func(key string) *redis.StringCmd { return pipe.Get(ctx, key) })
	_, _ = pipe.Exec(ctx)
	return lists.Map(reads, (*redis.StringCmd).Val)
}

type rueidisBuffer struct {
	client   rueidis.Client
	commands rueidis.Commands
}

func (b *rueidisBuffer) fill(keys []string) {
	b.commands = b.commands[:0]
	for _, key := range keys {
		b.commands = append(b.commands, b.client.B().Get().Key(key).Build())
	}
}

func (b *rueidisBuffer) send(ctx context.Context) []string {
	return lists.Map(b.client.DoMulti(ctx, b.commands...), func(result rueidis.RedisResult) string {
		value, _ := result.ToString()
		return value
	})
}

// runWithTimeouts lets pipelines time out between the program's requests. After each timeout, the program either
// retries the same commands or fills its buffer with new ones.
func (p program) runWithTimeouts(t *testing.T, c *programClient, m *meter, admin redis.UniversalClient) {
	const rounds = 10
	random := rand.New(rand.NewPCG(p.seed, 3))
	choose := func() int { return random.IntN(p.keys) }
	fill := func() (values []string) {
		keys := make([]string, oneOf(random, 1, p.batch))
		for i := range keys {
			keys[i] = fmt.Sprint("test:late:", random.Uint64())
			values = append(values, lateValue+keys[i])
			check(t, admin.Set(t.Context(), keys[i], values[i], 0).Err())
		}
		c.buffer.fill(keys)
		return values
	}
	for range rounds {
		want := fill()
		ctx, cancel := context.WithCancel(t.Context())
		s := &stall{cancel: cancel, over: make(chan struct{}), socket: !p.rueidis}
		m.stall.Store(s)
		if got := c.buffer.send(ctx); !slices.Contains(got, "") {
			t.Errorf("a stalled pipeline returned %q", got)
		}
		if retries := random.IntN(2) == 0; !retries {
			want = fill()
		}
		m.stall.Store(nil)
		close(s.over)
		for _, a := range p.request {
			p.step(c, a, choose(), choose, "value")
		}
		if got := c.buffer.send(t.Context()); !slices.Equal(got, want) {
			t.Errorf("the pipeline after a timeout returned %q, want %q", got, want)
		}
	}
}
