// Package rueidismsg builds rueidis.RedisMessage values, for which rueidis has no constructors. The drop-in client
// needs them to answer commands from L1.
//
// This file has all that nearcache knows about two private details: the format of CacheMarshal, and the memory layout
// of a RedisMessage. Both are checked when the program starts. If [Check] returns an error, the constructors return
// the zero message and SetExpiry does nothing. Callers then take a path that needs neither.
package rueidismsg

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync/atomic"
	"unsafe"

	"github.com/redis/rueidis"
)

// In the format of CacheMarshal, a message is its expiry and one value. A value is a RESP type, a number and the
// contents, if it has any.
const (
	expiryBytes = 7 // Unix milliseconds, little-endian
	headerBytes = 9 // the type, and the number in big-endian order

	messageBytes = int64(unsafe.Sizeof(rueidis.RedisMessage{}))
)

// A layout holds what the start-up check has learned about rueidis.RedisMessage: the offsets of its private fields, and
// templates for new messages.
type layout struct {
	err    error // if set, the other fields are zero
	decode decoder

	expiryAt, elementsAt, textAt, lengthAt uintptr // offsets in a RedisMessage

	null, zero, emptyText, hitArray, fetchedArray rueidis.RedisMessage
}

// A decoder is RedisMessage.CacheUnmarshalView. Tests imitate other versions of rueidis with their own.
type decoder func(encoded []byte) rueidis.RedisMessage

func decode(encoded []byte) (message rueidis.RedisMessage) {
	if message.CacheUnmarshalView(encoded) != nil {
		return rueidis.RedisMessage{}
	}
	return message
}

var current atomic.Pointer[layout]

func init() { current.Store(inspect(decode)) }

// Check returns why this package cannot make messages for the linked version of rueidis, or nil.
func Check() error { return current.Load().err }

// FailCheck imitates an unknown version of rueidis until restore is called. It is for tests that do not run in
// parallel.
func FailCheck() (restore func()) {
	previous := current.Swap(&layout{err: errFormat})
	return func() { current.Store(previous) }
}

// Null returns a nil reply whose IsCacheHit is true.
func Null() rueidis.RedisMessage { return current.Load().null }

// Integer returns an integer reply whose IsCacheHit is true.
func Integer(n int64) rueidis.RedisMessage { return current.Load().integer(n) }

// String returns a string reply whose IsCacheHit is true.
func String(text string) rueidis.RedisMessage { return current.Load().text('$', text) }

// SharedString is String without an allocation. The reply shares the bytes of text, and AsBytes exposes them.
func SharedString(text string) rueidis.RedisMessage { return current.Load().sharedText(text) }

// Error returns an error reply, or nil if Check fails.
func Error(text string) *rueidis.RedisError {
	l := current.Load()
	if l.err != nil {
		return nil
	}
	message := l.text('-', text)
	return (*rueidis.RedisError)(&message)
}

// Array returns an array that shares its elements with the caller. hit is the result of its IsCacheHit.
func Array(elements []rueidis.RedisMessage, hit bool) rueidis.RedisMessage {
	return current.Load().array(elements, hit)
}

// SetExpiry sets the Unix milliseconds that CacheTTL, CachePTTL and CachePXAT read.
func SetExpiry(message *rueidis.RedisMessage, pxat int64) { current.Load().setExpiry(message, pxat) }

// Cached copies a message, marks the copy as a hit, and makes it expire at pxat, in Unix milliseconds.
// The copy shares no memory with the message, which may be part of a much larger reply.
func Cached(message *rueidis.RedisMessage, pxat int64) rueidis.RedisMessage {
	var copied rueidis.RedisMessage
	if copied.CacheUnmarshalView(message.CacheMarshal(nil)) != nil {
		copied = *message
	}
	SetExpiry(&copied, pxat)
	return copied
}

// Equal reports whether two messages are the same reply, apart from their expiry.
func Equal(a, b *rueidis.RedisMessage) bool {
	if a.IsString() && b.IsString() { // MGET compares many strings, so this case must not allocate
		first, _ := a.ToString()
		second, _ := b.ToString()
		return first == second
	}
	first, second := *a, *b
	SetExpiry(&first, 0)
	SetExpiry(&second, 0)
	return bytes.Equal(first.CacheMarshal(nil), second.CacheMarshal(nil))
}

// Size returns the bytes that a message refers to. For a map it is an upper limit, because counting the elements
// would allocate.
func Size(message *rueidis.RedisMessage) int64 {
	size := int64(message.CacheSize())
	switch {
	case message.IsArray():
		elements, _ := message.ToArray()
		for i := range elements {
			size += messageBytes + Size(&elements[i]) - int64(elements[i].CacheSize())
		}
	case message.IsMap():
		size += size / headerBytes * messageBytes
	}
	return size
}

func appendHeader(encoded []byte, kind byte, number int64) []byte {
	return binary.BigEndian.AppendUint64(append(encoded, kind), uint64(number))
}

func (l *layout) scalar(kind byte, number int64, contents string) rueidis.RedisMessage {
	if l.err != nil {
		return rueidis.RedisMessage{}
	}
	encoded := make([]byte, expiryBytes, expiryBytes+headerBytes+len(contents))
	return l.decode(append(appendHeader(encoded, kind, number), contents...))
}

func (l *layout) text(kind byte, text string) rueidis.RedisMessage {
	return l.scalar(kind, int64(len(text)), text)
}

func (l *layout) integer(n int64) rueidis.RedisMessage {
	message := l.zero
	if l.err == nil {
		*field[int64](&message, l.lengthAt) = n
	}
	return message
}

func (l *layout) sharedText(text string) rueidis.RedisMessage {
	message := l.emptyText
	if l.err == nil && text != "" {
		*field[*byte](&message, l.textAt) = unsafe.StringData(text)
		*field[int64](&message, l.lengthAt) = int64(len(text))
	}
	return message
}

func (l *layout) array(elements []rueidis.RedisMessage, hit bool) rueidis.RedisMessage {
	if l.err != nil {
		return rueidis.RedisMessage{}
	}
	array := l.fetchedArray
	if hit {
		array = l.hitArray
	}
	*field[*rueidis.RedisMessage](&array, l.elementsAt) = unsafe.SliceData(elements)
	*field[int64](&array, l.lengthAt) = int64(len(elements))
	return array
}

func (l *layout) setExpiry(message *rueidis.RedisMessage, pxat int64) {
	if l.err != nil {
		return
	}
	expiry := field[[expiryBytes]byte](message, l.expiryAt)
	for i := range expiry {
		expiry[i] = byte(pxat >> (8 * i))
	}
}

// field returns the field at an offset that offsetOf has found for the same type.
func field[T any](message *rueidis.RedisMessage, offset uintptr) *T {
	return (*T)(unsafe.Add(unsafe.Pointer(message), offset))
}

// offsetOf finds the only field of a message that has the type and the value of want.
func offsetOf[T comparable](message *rueidis.RedisMessage, want T) (offset uintptr, ok bool) {
	matches := 0
	for f := range reflect.TypeFor[rueidis.RedisMessage]().Fields() {
		if f.Type == reflect.TypeFor[T]() && *field[T](message, f.Offset) == want {
			offset = f.Offset
			matches++
		}
	}
	return offset, matches == 1
}

var (
	errFormat = errors.New("the format of RedisMessage.CacheMarshal has changed")
	errFields = errors.New("the fields of RedisMessage have changed")
)

// inspect checks at start-up that the linked rueidis has the expected format and fields. It checks scalars first,
// because a misread length of an array could exhaust the memory.
func inspect(decode decoder) (l *layout) {
	defer func() {
		if cause := recover(); cause != nil {
			l = &layout{err: fmt.Errorf("%w: %v", errFormat, cause)}
		}
	}()
	l = &layout{decode: decode}
	for _, step := range []func() error{l.checkScalars, l.findFields, l.findText, l.checkFields} {
		if err := step(); err != nil {
			return &layout{err: err}
		}
	}
	return l
}

// checkScalars reads each kind of scalar back through the public API.
func (l *layout) checkScalars() error {
	integer := l.scalar(':', -2, "")
	if n, _ := integer.ToInt64(); n != -2 || !integer.IsCacheHit() {
		return errFormat
	}
	text := l.text('$', "text")
	if s, _ := text.ToString(); s != "text" {
		return errFormat
	}
	failure := l.text('-', "NOPERM text")
	if reply, ok := rueidis.IsRedisErr(failure.Error()); !ok || reply.Error() != "NOPERM text" {
		return errFormat
	}
	l.null = l.scalar('_', 0, "")
	if !l.null.IsNil() {
		return errFormat
	}
	return nil
}

// findFields lets rueidis decode the array [[], nil], and finds the fields by the values that rueidis has written.
func (l *layout) findFields() error {
	expiry := [expiryBytes]byte{1, 2, 3, 4, 5, 6, 7}
	encoded := appendHeader(expiry[:], '*', 2)
	encoded = appendHeader(encoded, '*', 0)
	encoded = appendHeader(encoded, '_', 0)
	array := l.decode(encoded)
	elements, _ := array.ToArray()
	if len(elements) != 2 {
		return errFormat
	}
	var hasExpiry, hasElements, hasLength bool
	l.expiryAt, hasExpiry = offsetOf(&array, expiry)
	l.elementsAt, hasElements = offsetOf(&array, &elements[0])
	l.lengthAt, hasLength = offsetOf(&array, int64(len(elements)))
	if !hasExpiry || !hasElements || !hasLength {
		return errFields
	}
	l.setExpiry(&array, 0)
	l.hitArray, l.fetchedArray = array, elements[0] // rueidis marks only the outer message as a hit
	return nil
}

// findText finds the field that points to the bytes of a string.
func (l *layout) findText() error {
	message := l.text('$', "text")
	text, _ := message.ToString()
	var found bool
	if l.textAt, found = offsetOf(&message, unsafe.StringData(text)); !found {
		return errFields
	}
	l.zero, l.emptyText = l.scalar(':', 0, ""), l.text('$', "")
	return nil
}

// checkFields writes each field, and reads it back through the public API.
func (l *layout) checkFields() error {
	const pxat = 1_700_000_000_123
	integer := l.integer(-2)
	if n, _ := integer.ToInt64(); n != -2 {
		return errFields
	}
	for _, hit := range []bool{true, false} {
		array := l.array([]rueidis.RedisMessage{l.text('$', "a"), l.null, l.sharedText("b")}, hit)
		l.setExpiry(&array, pxat)
		texts, _ := array.AsStrSlice()
		if !slices.Equal(texts, []string{"a", "", "b"}) || array.IsCacheHit() != hit || array.CachePXAT() != pxat {
			return errFields
		}
	}
	return nil
}
