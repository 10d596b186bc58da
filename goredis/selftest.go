package goredis

import (
	"bufio"
	"context"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/internal/adapter"
)

// The self-test checks the details of private.go on a go-redis client whose connections stay inside the process.

// testedInternals is the result of the first self-test. A sync.Once could stop the clock of a synctest bubble.
var testedInternals atomic.Pointer[internals]

// goRedisInternals returns the result of the self-test. If a check fails, the process gets one warning.
func goRedisInternals(logger *slog.Logger) *internals {
	if tested := testedInternals.Load(); tested != nil {
		return tested
	}
	found, consequences := selfTest()
	isFirst := testedInternals.CompareAndSwap(nil, found)
	if isFirst && len(consequences) > 0 {
		logger.WarnContext(adapter.Advice(), "nearcache: this version of go-redis is not fully supported",
			slog.String("version", redis.Version()),
			slog.String("error", strings.Join(consequences, "; ")+": update nearcache/goredis"))
	}
	return found
}

// selfTest returns the internals that have passed their checks, and the consequences of the other checks.
func selfTest() (found *internals, consequences []string) {
	t := newTestClient()
	defer t.rdb.Close()
	if !t.checkChains() {
		return new(internals), []string{"all reads go to Redis"}
	}
	found = &internals{
		chainBuilder:       t.assumed.chainBuilder,
		singlePipeline:     t.assumed.singlePipeline,
		knowsAutoPipelines: t.checkAutoPipelines(),
	}
	if !found.knowsAutoPipelines {
		consequences = append(consequences, "the reads of an AutoPipeliner go to Redis")
	}
	if getOffset == noContext {
		consequences = append(consequences, "the reads of pipelines go to Redis")
	}
	return found, consequences
}

// A testClient is a go-redis client and its only hook, which records the chains that commands pass.
type testClient struct {
	rdb *redis.Client

	mu      sync.Mutex
	assumed internals
	built   int // the chains that the chain builder has asked for
	passed  []testChain
}

// A testChain is what a hook would conclude about a chain.
type testChain struct {
	purpose purpose
	carries traffic // only for the chains of a client
}

// traffic names the three chains of a client, in the order in which they are built.
type traffic int

const (
	singleCommands traffic = iota
	pipelines
	transactions

	chainsPerClient = 3
)

func newTestClient() *testClient {
	const patience = time.Minute // a pause of the process must not fail a check
	t := &testClient{assumed: internals{knowsAutoPipelines: true}}
	t.rdb = redis.NewClient(&redis.Options{
		Addr: "127.0.0.1:0", Dialer: dialNilServer, Protocol: 2, DisableIdentity: true,
		DialTimeout: patience, ReadTimeout: patience,
	})
	t.rdb.AddHook(t)
	return t
}

// dialNilServer returns an in-memory connection that answers each command with nil.
func dialNilServer(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		for lines := bufio.NewScanner(server); lines.Scan(); {
			if strings.HasPrefix(lines.Text(), "*") {
				_, _ = io.WriteString(server, "$-1\r\n") // after an error, the next Scan fails
			}
		}
	}()
	return client, nil
}

// checkChains reports whether each way to send a command passes a chain with the right purpose.
func (t *testClient) checkChains() bool {
	ctx := context.Background()
	queue := func(p redis.Pipeliner) error { return p.Get(ctx, "key").Err() }
	t.rdb.Get(ctx, "key")
	_, _ = t.rdb.Pipelined(ctx, queue)
	_, _ = t.rdb.TxPipelined(ctx, queue)
	_ = t.rdb.Watch(ctx, func(tx *redis.Tx) error { return tx.Get(ctx, "key").Err() })
	conn := t.rdb.Conn()
	conn.Get(ctx, "key")
	_ = conn.Close()
	return slices.Equal(t.takePassed(), []testChain{
		{forAddHook, singleCommands},
		{forHandshake, singleCommands},
		{forAddHook, pipelines},
		{forAddHook, transactions},
		{forDedicated, singleCommands},
		{forDedicated, singleCommands},
	})
}

// checkAutoPipelines reports whether a batch is recognized, and a command that FullDuplex has already sent is not.
func (t *testClient) checkAutoPipelines() bool {
	passes := func(options *redis.AutoPipelineOptions, want purpose) bool {
		auto, err := t.rdb.AutoPipelineWithOptions(options)
		if err != nil {
			return false
		}
		auto.Get(context.Background(), "key")
		_ = auto.Close()
		return slices.Contains(t.takePassed(), testChain{purpose: want})
	}
	fullDuplex := &redis.AutoPipelineOptions{FullDuplex: true, FullDuplexWindow: 1, MaxConcurrentBatches: 1}
	return passes(nil, forAutoPipeline) && passes(fullDuplex, forOtherCall)
}

func (t *testClient) pass(c testChain) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.passed = append(t.passed, c)
}

func (t *testClient) takePassed() []testChain {
	t.mu.Lock()
	defer t.mu.Unlock()
	passed := t.passed
	t.passed = nil
	return passed
}

// newChain needs mu.
func (t *testClient) newChain(p purpose, next any) testChain {
	if !belongsToGoRedis(next) {
		return testChain{purpose: forOtherCall}
	}
	c := testChain{purpose: p}
	if p.isClient() {
		c.carries = traffic(t.built % chainsPerClient)
		t.built++
	}
	return c
}

// DialHook implements redis.Hook.
func (t *testClient) DialHook(next redis.DialHook) redis.DialHook {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.assumed.chainBuilder == "" {
		t.assumed.chainBuilder = callerOfHook()
	}
	return next
}

// ProcessHook implements redis.Hook.
func (t *testClient) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.newChain(t.assumed.purpose(), next)
	return func(ctx context.Context, cmd redis.Cmder) error {
		if c.purpose != forHandshake || nameOf(cmd) == "hello" {
			t.pass(c)
		}
		return next(ctx, cmd)
	}
}

// ProcessPipelineHook implements redis.Hook. Its chains send nothing.
func (t *testClient) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.newChain(t.assumed.purpose(), next)
	if c == (testChain{forAddHook, pipelines}) {
		t.assumed.singlePipeline = functionName(next)
	}
	return func(context.Context, []redis.Cmder) error {
		if c.purpose != forHandshake {
			t.pass(c)
		}
		return nil
	}
}
