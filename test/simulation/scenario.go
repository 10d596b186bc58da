package simulation

import (
	"fmt"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache"
)

// A scenario is the input of one run. It prints as the Go literal that reproduces it.
type scenario struct {
	options []string // those that are not the default of their dimension
	steps   []step
}

// A step runs on goroutines of its own, so steps overlap. The next step starts when these goroutines are blocked or done.
type step struct {
	after time.Duration // pause before the step
	do    action
	node  int // modulo the number of nodes, or everyNode
	cache int
	key   int
	keys  int // more than 0: a batch of the keys from 0
	level int // more than 0: the items are read through so many levels of derived values, or the derived cache of that level is reopened
	side  int // 1 or 2: the derived values are diamonds, and this is one of the two at the level: see diamond.go

	bound    bound
	bypass   nearcache.Bypass
	noLoad   bool          // the read has NoLoad
	noLoader bool          // the read passes no loader, although others do: see settings.mixesLoaders
	deadline time.Duration // 0: none
	cancel   bool          // the context is cancelled at that time instead
	ttl      time.Duration // of a write; 0: the cache's
	thenRead bool          // the writer reads the items as soon as the write has returned
	thenWait bool          // the writer calls WaitPending after the write

	commitsAfter time.Duration // more than 0: the request of a write is cancelled, and its commit follows the deletion

	scopes    int           // more than 0: the write invalidates before its commit, in so many nested DeferInvalidations
	openFor   time.Duration // with scopes: the time from the invalidation to the end of the transaction
	rollsBack bool          // with scopes: the transaction commits nothing

	dataloader    bool // the queries of the loads that this read starts end with its context
	inTransaction bool // the context of the read has a transaction

	repeat  int           // further reads
	every   time.Duration // the time between their starts
	lasts   time.Duration // how long a fault or a setting stays
	down    time.Duration // how long Redis is unreachable after it has lost writes
	trimmed bool          // under RequireBus, a cut loses what the node has missed, and a freeze all but each publisher's last frame

	overflows bool // during a cut, the node's queue of pending invalidations overflows
}

const (
	everyNode = -1
	shortTTL  = 700 * ms // the only step.ttl
)

// A bound is the freshness that a read asks for. The default is Options.MaxStaleness.
type bound string

const (
	fresh      bound = "fresh"
	bounded    bound = "bounded"    // MaxStaleness(readBound)
	afterFence bound = "afterFence" // Client.Fence, then a read with the default bound
	inSession  bound = "inSession"  // a request of the user who has made the writes: see session.go
	inHandler  bound = "inHandler"  // with the context of a message's handler: see handler.go

	readBound = 50 * ms
)

// An action is what a step does. If the options rule an action out, the step does the nearest thing that they allow.
type action string

// Reads: see reads.go.
const (
	get     action = "get"
	getItem action = "getItem"
	getMany action = "getMany"
	warm    action = "warm"
	count   action = "count" // Mirror.Len; getMany of the mirror is Mirror.All
)

// These calls are no steps of their own.
const (
	fence   action = "fence"   // see afterFence
	request action = "request" // the start of a request: see inSession
	watch   action = "watch"   // a change that Mirror.Watch delivers, or the watcher's state
)

var readActions = []action{get, getItem, getMany, warm, count}

// Writes: see writes.go. With a source, each changes the source by its recipe.
const (
	set              action = "set"
	update           action = "update"
	remove           action = "remove"
	invalidate       action = "invalidate"
	invalidateKey    action = "invalidateKey" // Client.Invalidate
	forget           action = "forget"
	invalidateTag    action = "invalidateTag"
	invalidatePrefix action = "invalidatePrefix"
	clearCache       action = "clearCache"
	writeDirectly    action = "writeDirectly" // another program sends SET or DEL
	garble           action = "garble"        // another program writes a value that the mirror cannot decode
	touch            action = "touch"
)

var writeActions = []action{invalidate, set, remove, update, invalidateKey, forget, invalidateTag, invalidatePrefix, clearCache, writeDirectly, touch, garble}

// Faults and operator actions: see events.go. Under RequireBus, the link is the node's connection to the broker: see bus.go.
const (
	delayPushes    action = "delayPushes"
	delayReplies   action = "delayReplies"
	freeze         action = "freeze"
	freezeLink     action = "freezeLink"
	freezeData     action = "freezeData"
	cut            action = "cut"
	cutLink        action = "cutLink"
	fillRedis      action = "fillRedis"
	refusal        action = "refusal"   // is no step, but follows fillRedis: a node retries one write at a time until one succeeds, however much later
	fillTable      action = "fillTable" // Redis tracks one key at most, and invalidates the others
	flushRedis     action = "flushRedis"
	cutBus         action = "cutBus"
	lagBus         action = "lagBus"         // delayPushes for longer than a bound
	loseMessages   action = "loseMessages"   // the broker accepts them, and delivers none
	refuseMessages action = "refuseMessages" // the broker accepts none, and answers fences
	refusedFrame   action = "refusedFrame"   // is no step: from a node's first refused frame to the end of refuseMessages
	busGap         action = "busGap"         // is no step: the bus of a node without Redis reports lost messages
	overfillMirror action = "overfillMirror"
	dropPushes     action = "dropPushes" // breaks the guarantees, so only tests of the checker use it

	promoteReplica action = "promoteReplica" // the replica lacks the writes of step.lasts
	restartRedis   action = "restartRedis"   // the snapshot lacks them
	rollback       action = "rollback"       // is no step: from one of these losses until the nodes have repeated their invalidations

	slowSource  action = "slowSource"
	crawlSource action = "crawlSource" // a query outlasts the time for which a lease counts as a keepalive
	slowBatches action = "slowBatches" // a query takes longer with each key
	failSource  action = "failSource"
	failInputs  action = "failInputs" // only the loads for other loaders and for computations fail
	panicSource action = "panicSource"
	hangSource  action = "hangSource"  // loaders wait for the end of their context
	stickLoader action = "stickLoader" // the next loader call ignores its context: for step.lasts past LoadTimeout, or if that is 0 until the run ends

	bypassCache   action = "bypassCache"
	bypassFleet   action = "bypassFleet"
	bypassByClock action = "bypassByClock" // a peer whose clock is a minute ahead sets the bypass
	untrack       action = "untrack"
	flushNode     action = "flushNode"
	reopenCache   action = "reopenCache"
)

func (s scenario) String() string {
	var text strings.Builder
	fmt.Fprintf(&text, "scenario{options: %#v, steps: []step{\n", s.options)
	for _, st := range s.steps {
		fmt.Fprintf(&text, "\t%v,\n", st)
	}
	return text.String() + "}}"
}

func (s step) String() string {
	var fields []string
	add := func(present bool, format string, arg any) {
		if present {
			fields = append(fields, fmt.Sprintf(format, arg))
		}
	}
	duration := func(name string, d time.Duration) {
		add(d != 0 && d%ms == 0, name+": %d * ms", d.Milliseconds())
		add(d%ms != 0, name+": %d * time.Microsecond", d.Microseconds())
	}
	duration("after", s.after)
	add(true, "do: %s", s.do)
	add(s.node > 0, "node: %d", s.node)
	add(s.node == everyNode, "node: %s", "everyNode")
	add(s.cache != 0, "cache: %d", s.cache)
	add(s.key != 0, "key: %d", s.key)
	add(s.keys != 0, "keys: %d", s.keys)
	add(s.level != 0, "level: %d", s.level)
	add(s.side != 0, "side: %d", s.side)
	add(s.bound != "", "bound: %s", s.bound)
	add(s.bypass != 0, "bypass: %s", strings.NewReplacer("NoStore", "nearcache.NoStore", "Bypass", "nearcache.Bypass").Replace(s.bypass.String()))
	add(s.noLoad, "noLoad: %v", true)
	add(s.noLoader, "noLoader: %v", true)
	duration("deadline", s.deadline)
	add(s.cancel, "cancel: %v", true)
	duration("ttl", s.ttl)
	add(s.thenRead, "thenRead: %v", true)
	add(s.thenWait, "thenWait: %v", true)
	duration("commitsAfter", s.commitsAfter)
	add(s.scopes != 0, "scopes: %d", s.scopes)
	duration("openFor", s.openFor)
	add(s.rollsBack, "rollsBack: %v", true)
	add(s.dataloader, "dataloader: %v", true)
	add(s.inTransaction, "inTransaction: %v", true)
	add(s.repeat != 0, "repeat: %d", s.repeat)
	duration("every", s.every)
	duration("lasts", s.lasts)
	duration("down", s.down)
	add(s.trimmed, "trimmed: %v", true)
	add(s.overflows, "overflows: %v", true)
	return "{" + strings.Join(fields, ", ") + "}"
}

// items returns what the step reads or writes.
func (s step) items() []item {
	if s.keys == 0 {
		return []item{{s.cache, s.key}}
	}
	items := make([]item, s.keys)
	for key := range items {
		items[key] = item{s.cache, key}
	}
	return items
}
