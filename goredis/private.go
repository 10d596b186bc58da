package goredis

import (
	"context"
	"reflect"
	"slices"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/internal/adapter"
)

// A hook gets the context of Exec for a pipeline, and none of the readers' for the batch of an AutoPipeliner. A reader's demand is then only in its command.

// contextField is the unexported field in which go-redis keeps the context of a command.
var contextField = "ctx"

// noContext is the offset of a field that is missing.
const noContext = ^uintptr(0)

// A layout says where one type of command has its context.
type layout struct {
	command reflect.Type
	offset  uintptr
}

var (
	layouts   atomic.Pointer[[]layout] // of the types that the program uses, which are few
	getOffset = findContext(reflect.TypeFor[*redis.StringCmd]())
)

// contextOffset is findContext with a memo. An entry that loses a race is added again later.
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
		if outer.Kind() != reflect.Struct { // it is embedded through a pointer
			return noContext
		}
		offset, outer = offset+outer.Field(i).Offset, outer.Field(i).Type
	}
	return offset
}

// ownContext returns the context that a command was made with, or nil if that is the context of the call. known is false if the command has no such field.
func ownContext(call context.Context, cmd redis.Cmder) (own context.Context, known bool) {
	get, isGet := cmd.(*redis.StringCmd)
	command, offset := unsafe.Pointer(get), getOffset
	if !isGet {
		if offset = contextOffset(reflect.TypeOf(cmd)); offset != noContext {
			command = reflect.ValueOf(cmd).UnsafePointer()
		}
	}
	if offset == noContext {
		return nil, false
	}
	field := (*context.Context)(unsafe.Add(command, offset))
	if identical(field, &call) {
		return nil, true
	}
	return *field, true
}

// identical compares the words of two contexts, because == could panic on a context of a struct type.
func identical(a, b *context.Context) bool {
	return *(*[2]unsafe.Pointer)(unsafe.Pointer(a)) == *(*[2]unsafe.Pointer)(unsafe.Pointer(b))
}

// madeWith reports whether a command has the context of its call, and so no demand of its own. Unlike demandOf, it is inlined into a hit.
func madeWith(call context.Context, get *redis.StringCmd) bool {
	return getOffset != noContext && identical((*context.Context)(unsafe.Add(unsafe.Pointer(get), getOffset)), &call)
}

// demandOf adds the demand of a command's own context to that of its call. The stricter one holds. It returns how itself if nothing changes.
// queued says that the context of the call may not be the reader's.
func demandOf(ctx context.Context, how *reading, cmd redis.Cmder, queued bool) *reading {
	own, known := ownContext(ctx, cmd)
	switch {
	case !known && queued:
		return &unknownDemand
	case own == nil:
		return how
	case adapter.InCall(own) && !adapter.InCall(ctx): // a loader's reads are fresh, and those of a Compute cannot be recorded here
		adapter.RecordUncached(own)
		return &unknownDemand
	}
	switch wants := readingOf(own); {
	case wants.fromRedis && !how.fromRedis:
		return &reading{bound: how.bound, fromRedis: true}
	case wants.bound >= 0 && (how.bound < 0 || wants.bound < how.bound):
		return &reading{bound: wants.bound, fromRedis: how.fromRedis}
	}
	return how
}

// unknownDemand satisfies every reader.
var unknownDemand = reading{bound: 0, fromRedis: true}

// queries are those of one pipeline. Reads with the same bound share one, and so its fence.
type queries map[time.Duration]*adapter.Query

func (all *queries) of(ctx context.Context, witness adapter.Witness, bound time.Duration) *adapter.Query {
	if *all == nil {
		*all = make(queries)
	}
	if (*all)[bound] == nil {
		(*all)[bound] = new(witness.Query(ctx, bound))
	}
	return (*all)[bound]
}
