package goredis

import (
	"context"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// This file holds what the package knows about go-redis beyond its public API. selftest.go checks it at start-up.
//
//	detail                                        if the check fails
//	how a client builds its chains of hooks       all reads go to Redis
//	which functions send automatic pipelines      the reads of an AutoPipeliner go to Redis
//	where a command keeps its context             the reads of all pipelines go to Redis
//	which functions dial for a subscription       all connections are scanned for messages
//	where a cluster client keeps its nodes        Attach creates the nodes, and misses those outside the slot map
//	which method tries the pipeline pool          fills use that pool, and may wait for its dials

const (
	goRedisPackage = "github.com/redis/go-redis/v9."
	poolMethods    = "github.com/redis/go-redis/v9/internal/pool.(*ConnPool)."
)

// Names in go-redis. Tests change them to imitate another version.
var (
	dedicatingMethods = []string{"Watch", "Conn"}
	autoPipelineTypes = []string{"(*AutoPipeliner).", "(*apShard)."}
	contextField      = "ctx"
	subscriptionType  = "(*PubSub)."
	pipelinePoolEntry = "TryGet"
	nodeTableField    = "nodes"
)

// internals is what the self-test has found out about go-redis. With the zero value, L1 answers nothing.
type internals struct {
	// chainBuilder is the function that builds all chains of a client. For each hook it calls DialHook, ProcessHook,
	// ProcessPipelineHook for pipelines, and ProcessPipelineHook for transactions.
	chainBuilder string

	singlePipeline     string // the name of the go-redis function that sends a *redis.Client's pipelines
	knowsAutoPipelines bool
	knowsSubscriptions bool
	knowsPipelinePool  bool
}

// A purpose says why go-redis is building a hook chain. go-redis does not tell its hooks, so it is read from the call
// stack.
type purpose uint8

const (
	forOtherCall    purpose = iota // the chain is for one call, whose commands may have been sent already
	forAutoPipeline                // the chain is for one unsent batch of an AutoPipeliner
	forAddHook                     // AddHook rebuilds the chains of a client
	forClone                       // WithTimeout clones a client
	forDedicated                   // the chain is for a Tx or a Conn, which may watch keys or select a database
	forHandshake                   // go-redis sets up a new connection, or has another internal use
)

// isClient reports whether the chain is built for a whole client or connection, and not for one call or batch.
func (p purpose) isClient() bool { return p != forOtherCall && p != forAutoPipeline }

// purpose inspects the call stack to find out why go-redis is building a chain. It skips a fixed number of frames, so a
// method of redis.Hook must call it directly. An unknown caller gets a purpose for which L1 answers nothing.
func (in *internals) purpose() purpose {
	callers := goRedisCallers(maxCallers)
	if foreign := slices.Index(callers, ""); foreign >= 0 {
		callers = callers[:foreign]
	}
	isClient := len(callers) > 0 && callers[0] == in.chainBuilder
	switch {
	case !isClient && in.knowsAutoPipelines && hasReceiver(callers, autoPipelineTypes...):
		return forAutoPipeline
	case !isClient:
		return forOtherCall
	case hasMethod(callers, dedicatingMethods...):
		return forDedicated
	case hasMethod(callers, "AddHook"):
		return forAddHook
	case hasMethod(callers, "WithTimeout"):
		return forClone
	}
	return forHandshake
}

// buildsClient is a cheaper purpose().isClient(). It must be called directly by a method of redis.Hook.
func (in *internals) buildsClient() bool {
	return in.chainBuilder != "" && goRedisCallers(1)[0] == in.chainBuilder
}

// mayDialSubscription reports whether the current dial may be for a Pub/Sub subscription. The function that DialHook
// returns must call it directly. Only a complete call stack from go-redis rules out a subscription, because a hook
// above may have moved the dial to another goroutine.
func (in *internals) mayDialSubscription() bool {
	callers := goRedisCallers(maxCallers)
	isComplete := len(callers) < maxCallers && slices.ContainsFunc(callers, func(name string) bool { return name != "" })
	return !in.knowsSubscriptions || !isComplete || hasReceiver(callers, subscriptionType)
}

// dialsSubscription reports whether a method of redis.PubSub is on the call stack. The self-test uses it to check
// mayDialSubscription.
func dialsSubscription() bool { return hasReceiver(goRedisCallers(maxCallers), subscriptionType) }

// triesPipelinePool reports whether go-redis's pipeline pool is the caller of Done or Err. It skips a fixed number of
// frames, so a method of mainPoolContext must call it directly.
func triesPipelinePool() bool {
	const ownFrames = 3    // runtime.Callers, this function, and the context's method
	var callers [3]uintptr // enough for the pool's methods waitTurn, getConn and TryGet
	for _, caller := range callers[:runtime.Callers(ownFrames, callers[:])] {
		method, inPool := strings.CutPrefix(runtime.FuncForPC(caller-1).Name(), poolMethods)
		if inPool && method == pipelinePoolEntry {
			return true
		}
	}
	return false
}

// callerOfHook returns the name of the go-redis function that has called the hook. A method of redis.Hook must call it
// directly.
func callerOfHook() string { return goRedisCallers(1)[0] }

// kindOf tells a standalone client from a cluster client, by the name of the function that sends its pipelines.
func (in *internals) kindOf(send redis.ProcessPipelineHook) clientKind {
	switch name := functionName(send); {
	case name == in.singlePipeline:
		return singleClient
	case strings.HasPrefix(name, goRedisPackage+"(*ClusterClient)."):
		return clusterClient
	}
	return unknownKind
}

const maxCallers = 32

// goRedisCallers returns up to n callers of a hook's method, innermost first. Functions outside go-redis are "".
func goRedisCallers(n int) (functions []string) {
	const ownFrames = 4 // runtime.Callers, this function, its caller in this file, and the hook's method
	callers := make([]uintptr, n)
	frames := runtime.CallersFrames(callers[:runtime.Callers(ownFrames, callers)])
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

func hasMethod(functions []string, methods ...string) bool {
	return slices.ContainsFunc(functions, func(function string) bool {
		_, method, _ := strings.Cut(function, ").")
		return slices.Contains(methods, method)
	})
}

func hasReceiver(functions []string, receivers ...string) bool {
	return slices.ContainsFunc(functions, func(function string) bool { return lists.UnderOneOf(function, receivers) })
}

func functionName(function any) string {
	return runtime.FuncForPC(reflect.ValueOf(function).Pointer()).Name()
}

// belongsToGoRedis reports whether the next function of a chain is go-redis itself, and not another hook.
func belongsToGoRedis(next any) bool { return strings.HasPrefix(functionName(next), goRedisPackage) }

// refusesPipeline reports whether a cluster client has refused to send a pipeline because of a command's routing
// policy. The error has no type, so its text is compared. The self-test need not check the text: only go-redis 9.23
// returns this error for a cached command, such as MGET.
func refusesPipeline(err error) bool {
	return err != nil && strings.HasPrefix(err.Error(), "redis: cannot pipeline command ")
}

// fieldType returns the type of a field of the struct that a pointer type leads to, or nil if there is none.
func fieldType(pointer reflect.Type, name string) reflect.Type {
	if pointer == nil || pointer.Kind() != reflect.Pointer || pointer.Elem().Kind() != reflect.Struct {
		return nil
	}
	field, _ := pointer.Elem().FieldByName(name)
	return field.Type
}

// knowsNodeTable reports whether this version of go-redis has the private fields that existingNodes reads.
func knowsNodeTable() bool {
	table := fieldType(reflect.TypeFor[*redis.ClusterClient](), nodeTableField)
	nodes := fieldType(table, "nodes")
	return fieldType(table, "mu") == reflect.TypeFor[sync.RWMutex]() &&
		nodes != nil && nodes.Kind() == reflect.Map &&
		fieldType(nodes.Elem(), "Client") == reflect.TypeFor[*redis.Client]()
}

// existingNodes returns the clients that a cluster client has created for its nodes. It requires knowsNodeTable.
// The public methods create nodes, and omit those outside the slot map, such as a replica that is down.
func existingNodes(cluster *redis.ClusterClient) (clients []*redis.Client) {
	table := reflect.ValueOf(cluster).Elem().FieldByName(nodeTableField).Elem()
	mu := (*sync.RWMutex)(table.FieldByName("mu").Addr().UnsafePointer())
	mu.RLock()
	defer mu.RUnlock()
	for _, node := range table.FieldByName("nodes").Seq2() {
		clients = append(clients, (*redis.Client)(node.Elem().FieldByName("Client").UnsafePointer()))
	}
	return clients
}

// noContext is the offset that stands for a command type without a context field.
const noContext = ^uintptr(0)

// A layout holds the offset of the private context field in one type of go-redis command.
type layout struct {
	command reflect.Type
	offset  uintptr
}

var (
	layouts   atomic.Pointer[[]layout] // the context's offset in each command type in use; searched linearly
	getOffset = checkedGetOffset()     // the context's offset in a GET; noContext disables all such reads
)

// checkedGetOffset returns the offset of the context field in a redis.StringCmd. It returns noContext unless
// NewStringCmd stores its context at that offset.
func checkedGetOffset() uintptr {
	ctx := context.TODO()
	get := redis.NewStringCmd(ctx)
	offset := findContext(reflect.TypeOf(get))
	if offset == noContext || !identical(contextAt(unsafe.Pointer(get), offset), &ctx) {
		return noContext
	}
	return offset
}

// contextOffset is findContext with a cache. If two goroutines add entries at once, one entry is lost and is added
// again later.
func contextOffset(command reflect.Type) uintptr {
	var known []layout
	if all := layouts.Load(); all != nil {
		known = *all
	}
	for _, l := range known {
		if l.command == command {
			return l.offset
		}
	}
	offset := findContext(command)
	layouts.Store(new(append(slices.Clip(known), layout{command, offset})))
	return offset
}

// findContext returns the offset of the context in the struct that a command points to.
func findContext(command reflect.Type) (offset uintptr) {
	if command.Kind() != reflect.Pointer || command.Elem().Kind() != reflect.Struct {
		return noContext
	}
	outer := command.Elem()
	field, found := outer.FieldByName(contextField)
	if !found || field.Type != reflect.TypeFor[context.Context]() {
		return noContext
	}
	for _, i := range field.Index {
		if outer.Kind() != reflect.Struct { // the field is embedded through a pointer
			return noContext
		}
		offset += outer.Field(i).Offset
		outer = outer.Field(i).Type
	}
	return offset
}

func contextAt(command unsafe.Pointer, offset uintptr) *context.Context {
	return (*context.Context)(unsafe.Add(command, offset))
}

// ownContext returns the context that a command was made with, or nil if that is the context of the call.
// known is false if the command has no such field.
func ownContext(call context.Context, cmd redis.Cmder) (own context.Context, known bool) {
	if getOffset == noContext {
		return nil, false
	}
	var field *context.Context
	if get, isGet := cmd.(*redis.StringCmd); isGet {
		field = contextAt(unsafe.Pointer(get), getOffset)
	} else if offset := contextOffset(reflect.TypeOf(cmd)); offset != noContext {
		field = contextAt(reflect.ValueOf(cmd).UnsafePointer(), offset)
	} else {
		return nil, false
	}
	if identical(field, &call) {
		return nil, true
	}
	return *field, true
}

// madeWith reports whether a GET was created with the context call. Unlike ownContext, it is small enough to be inlined
// into the hit path.
func madeWith(call context.Context, get *redis.StringCmd) bool {
	return getOffset != noContext && identical(contextAt(unsafe.Pointer(get), getOffset), &call)
}

// identical compares the type and data pointers of two contexts. == would panic on a context of an incomparable struct
// type.
func identical(a, b *context.Context) bool {
	return *(*[2]unsafe.Pointer)(unsafe.Pointer(a)) == *(*[2]unsafe.Pointer)(unsafe.Pointer(b))
}
