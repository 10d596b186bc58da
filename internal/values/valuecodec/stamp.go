package valuecodec

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/values/keycodec"
)

// A stamp follows a copy: a value from a loader or Store, and any value of a cache that declares a loader. It says
// whether to load the item again. A value without one may be the only copy, so its zero stamp never says that.
//
// docs/design/formats.md#the-stamp has the format and its reasons.
type stamp struct {
	start  uint32 // the second in which the Redis process started that ran before the load or write; 0 if unknown
	fields uint32 // the result of FieldsOf
}

// A stamp is written as JSON's white space, from the lowest bits of fields to the highest of start.
const (
	stampDigits = " \t\n\r" // two bits each
	fieldsBits  = 24
	stampLength = (fieldsBits + 32) / 2
)

// After a zstd frame, the stamp is the content of a skippable frame, which every decompressor ignores (RFC 8878).
const (
	zstdMagic      = "\x28\xb5\x2f\xfd"
	skippableFrame = "\x50\x2a\x4d\x18" + string(rune(stampLength)) + "\x00\x00\x00"
)

// These errors say why a stamp makes a value count as missing.
var (
	ErrOtherFields = fmt.Errorf("%w: the value in Redis has other fields, or another prefix", errs.ErrNotFound)
	ErrRestored    = fmt.Errorf("%w: the value in Redis is older than its restart from a snapshot", errs.ErrNotFound)
)

// FieldsOf returns a hash of a type's fields, and of a prefix that lacks a separator. It returns 0 if there is neither.
func FieldsOf(t reflect.Type, prefix string) uint32 {
	if !deepVersionOf(t).hasFields && !keycodec.LacksSeparator(prefix) {
		return 0
	}
	hash := sha256.Sum256([]byte(ownerName(t, prefix)))
	return max(binary.BigEndian.Uint32(hash[:])>>(32-fieldsBits), 1)
}

// ownerName is equal for two caches that may take each other's values from a Redis key.
func ownerName(t reflect.Type, prefix string) string {
	if keycodec.LacksSeparator(prefix) {
		return deepVersionOf(t).hash + prefix
	}
	return deepVersionOf(t).hash
}

// CheckStamp returns ErrOtherFields or ErrRestored if a loader should replace the cache's value in stored. distrusts
// reports whether a value may have come back from a snapshot, given its start.
func (c *Codec) CheckStamp(stored []byte, distrusts func(start uint32) bool) error {
	switch own, _ := c.entryIn(stored); {
	case c.hasOtherFields(own.stamp):
		return ErrOtherFields
	case own.stamp.start != 0 && distrusts(own.stamp.start):
		return ErrRestored
	}
	return nil
}

func (c *Codec) hasOtherFields(s stamp) bool {
	return c.Stamps && s != stamp{} && s.fields != c.Fields
}

// AllStamped reports whether a loader can restore every version in stored.
func (c *Codec) AllStamped(stored []byte) bool {
	all, err := versionsOf(stored)
	return err == nil && !slices.ContainsFunc(all, func(v versioned) bool { return c.unstamp(v).stamp == stamp{} })
}

// stamped returns a version that holds the codec's output and its stamp.
func (c *Codec) stamped(name string, data []byte, start uint32) versioned {
	bits := uint64(start)<<fieldsBits | uint64(c.Fields)
	if bits == 0 {
		return versioned{name: name, data: data}
	}
	var text [stampLength]byte
	for i := range text {
		text[i] = stampDigits[bits>>(2*i)&3]
	}
	switch {
	case !c.isJSON():
		return versioned{name: name, data: data, stamp: bytes.Clone(text[:])}
	case bytes.HasPrefix(data, []byte(zstdMagic)):
		return versioned{name: name, data: slices.Concat(data, []byte(skippableFrame), text[:])}
	}
	return versioned{name: name, data: slices.Concat(data, text[:])}
}

// An entry is the codec's output for one version of an item, with its stamp.
type entry struct {
	data  []byte
	stamp stamp
}

// unstamp is the inverse of stamped. A cache with JSON also reads the stamp of another codec that writes JSON.
func (c *Codec) unstamp(v versioned) entry {
	if at := len(v.data) - stampLength; c.isJSON() && v.stamp == nil && at > 0 {
		data, delimited := v.data[:at], strings.IndexByte(stampDigits, v.data[at-1]) < 0
		if bytes.HasPrefix(data, []byte(zstdMagic)) {
			data, delimited = bytes.CutSuffix(data, []byte(skippableFrame))
		}
		if s := parseStamp(v.data[at:]); delimited && s != (stamp{}) {
			return entry{data, s}
		}
	}
	return entry{v.data, parseStamp(v.stamp)}
}

// parseStamp returns the zero stamp for any other text.
func parseStamp(text []byte) stamp {
	if len(text) != stampLength {
		return stamp{}
	}
	var bits uint64
	for i, char := range text {
		digit := strings.IndexByte(stampDigits, char)
		if digit < 0 {
			return stamp{}
		}
		bits |= uint64(digit) << (2 * i)
	}
	return stamp{start: uint32(bits >> fieldsBits), fields: uint32(bits) & (1<<fieldsBits - 1)}
}
