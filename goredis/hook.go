package goredis

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/internal/adapter"
)

// A hook connects one go-redis client to a cache. go-redis calls its methods to build a chain of hooks: after AddHook, and for each clone, transaction, connection and
// automatic batch. Only the call stack and the next function tell these apart.
type hook struct {
	scope
	cache   adapter.Cache
	witness adapter.Witness
	family  *family
	ring    *ring         // set on a shard of a ring
	single  *redis.Client // nil for a cluster, and for the result of NewHook
	nodes   *nodeHooks    // of an attached cluster
	node    *redis.Client // set if the hook is on a node of a cluster, and only observes
	closed  *atomic.Bool

	siblings *nodeHooks // set with node

	anonymous bool // see family.unknown

	identity
	failing atomic.Bool // see noteOutcome

	// building is held from ProcessHook to the second ProcessPipelineHook of one rebuild. That pairs the three calls while other goroutines clone the client.
	building  sync.Mutex
	unbuilt   *chain
	first     atomic.Pointer[chain] // built when the hook was added, so that nothing is below it
	dedicated atomic.Int64          // counts the chains of transactions and connections

	addAgain func(redis.Hook) // nil if the client is unknown
	moves    atomic.Int32
	warned   sync.Once
}

func newHook(cache adapter.Cache, closed *atomic.Bool) *hook {
	return new(family).newHook(cache, closed)
}

// ProcessHook implements redis.Hook.
func (h *hook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	callers := goRedisCallers(maxCallers)
	c := &chain{hook: h.ownerOf(callers, next), next: next, generation: h.moves.Load()}
	switch {
	case slices.ContainsFunc(callers, makesDedicated):
		c.transaction = new(adapter.Transaction)
		c.handshake = slices.Contains(callers, initConn) && isLast(next)
		h.dedicated.Add(1)
	case len(callers) > 0 && callers[0] == rebuild:
		c.place(next, func(ctx context.Context) { _ = next(ctx, nil) })
	case isAutoPipeline(callers) && c.first.Load() != nil:
		c.nextPipeline, c.automatic = c.first.Load().nextPipeline, true
		c.place(next, func(ctx context.Context) { _ = next(ctx, nil) })
	}
	if len(callers) > 0 && callers[0] == rebuild {
		h.building.Lock()
		h.unbuilt = c
	}
	return c.process
}

// ProcessPipelineHook implements redis.Hook. A rebuild calls it for pipelines, and then for transactions.
func (h *hook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	inquire := func(ctx context.Context) { _ = next(ctx, nil) }
	if !slices.Equal(goRedisCallers(1), []string{rebuild}) {
		c := &chain{hook: h.ownerOf(nil, next), nextPipeline: next, generation: h.moves.Load(), automatic: true}
		if h.node == nil && isAutoPipeline(goRedisCallers(maxCallers)) {
			c.place(next, inquire)
		}
		return c.pipeline
	}
	c := h.unbuilt
	if c.nextPipeline == nil {
		if c.nextPipeline = next; c.position == innermost {
			c.place(next, inquire)
		}
		if !c.anonymous && c.first.CompareAndSwap(nil, c) && h.node == nil {
			c.recognize(functionName(next))
		}
		return c.pipeline
	}
	h.unbuilt = nil
	h.building.Unlock()
	return func(ctx context.Context, cmds []redis.Cmder) error {
		c.refuse(ctx)
		return c.observe(ctx, cmds, func(ctx context.Context) error { return next(ctx, cmds) })
	}
}

// recognize finds out the kind of client from its pipeline function. The hook of an unknown kind never answers.
func (h *hook) recognize(pipeline string) {
	cluster := strings.Contains(pipeline, "(*ClusterClient).")
	if !cluster && !strings.Contains(pipeline, "(*baseClient).") {
		h.warn("add it to a *redis.Client or a *redis.ClusterClient; for a ring, use Attach")
		return
	}
	if h.cluster = cluster; cluster {
		h.witness.Exempt()
	}
	h.recognized.Store(true)
}

func (h *hook) warn(remedy string) {
	h.warned.Do(func() {
		h.cache.Logger().WarnContext(adapter.Advice(), "nearcache: the go-redis hook does not cache", slog.String("error", remedy))
	})
}

// maxMoves bounds how often a hook adds itself again. A clone with hooks of its own asks for a move that cannot help it.
const maxMoves = 16

// moveDown adds the hook again, after the hooks that came later. Those may rewrite keys or values, so the cache must stay below them.
func (h *hook) moveDown(generation int32) {
	if h.addAgain == nil || generation == maxMoves {
		h.warn("another hook was added after it, and may change keys or values: add the hook of nearcache last")
	} else if h.moves.CompareAndSwap(generation, generation+1) {
		h.addAgain(h)
	}
}

const (
	goRedisPackage = "github.com/redis/go-redis/v9."
	rebuild        = "(*hooksState).rebuild"
	addHook        = "(*hooksMixin).AddHook"
	initConn       = "(*baseClient).initConn"
	maxCallers     = 32
)

// dedicatedBy are the functions in which go-redis makes clients with a connection of their own. Those may watch keys or select a database, so they read from Redis.
var dedicatedBy = []string{"(*Tx).init", "(*Client).newTx", "newConn"}

func makesDedicated(function string) bool { return slices.Contains(dedicatedBy, function) }

// isAutoPipeline reports whether an AutoPipeliner builds a chain for commands that it has not sent yet. With FullDuplex it has.
func isAutoPipeline(callers []string) bool {
	return !slices.Contains(callers, "(*fdEngine).hostHook") &&
		slices.ContainsFunc(callers, func(function string) bool {
			return strings.HasPrefix(function, "(*AutoPipeliner).") || strings.HasPrefix(function, "(*apShard).")
		})
}

// goRedisCallers returns up to n callers of the hook's method, innermost first. Functions outside go-redis are "".
func goRedisCallers(n int) (functions []string) {
	callers := make([]uintptr, n)
	frames := runtime.CallersFrames(callers[:runtime.Callers(3, callers)])
	for more := true; more && len(functions) < n; {
		var frame runtime.Frame
		frame, more = frames.Next()
		name, ok := strings.CutPrefix(frame.Function, goRedisPackage)
		if !ok {
			name = ""
		}
		functions = append(functions, name)
	}
	return functions
}

func functionName(function any) string {
	return runtime.FuncForPC(reflect.ValueOf(function).Pointer()).Name()
}

// isLast reports whether no hook of another package is directly below a chain.
func isLast(next any) bool {
	name := functionName(next)
	return strings.HasPrefix(name, goRedisPackage) || strings.HasPrefix(name, ownFunctions)
}

// checkVersion fails if this version of go-redis builds its chains in an unknown way. It sends nothing.
func checkVersion(cache adapter.Cache) error {
	h := newHook(cache, new(atomic.Bool))
	h.closed.Store(true)
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:0"})
	defer rdb.Close()
	unknown := fmt.Errorf("goredis: this version of go-redis (%s) is not known: update nearcache/goredis, or use go-redis v9.23 or v9.24", redis.Version())
	if rdb.AddHook(h); h.unbuilt != nil || h.family.clients != 1 || !h.recognized.Load() || h.first.Load().position != innermost {
		return unknown
	}
	err := rdb.Watch(context.Background(), func(*redis.Tx) error { return nil })
	watched := h.dedicated.Load()
	if err = errors.Join(err, rdb.Conn().Close()); err == nil && (watched == 0 || h.dedicated.Load() == watched) {
		return unknown
	}
	return err
}
