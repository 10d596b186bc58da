package valuecodec

import (
	"bytes"
	"encoding/json"
	"math"
	"reflect"
	"strconv"
	"strings"

	"github.com/go-nearcache/nearcache/internal/values/erased"
)

// Rounds reports whether decoding stored has rounded an integer. JSON does that from 2⁵³ on, when it decodes into an
// interface as a float64.
//
// Rounds encodes the value again and compares the numbers, because a custom JSON method may hide an interface, or fill
// it exactly. A type without an interface rounds only in its own float fields, which does not count as a loss.
func (c *Codec) Rounds(decoded erased.Value, stored []byte) bool {
	if !c.isJSON() || !hasInterface(c.Type, make(map[reflect.Type]bool)) {
		return false
	}
	before := c.largeNumbers(c.own(stored))
	if len(before) == 0 {
		return false
	}
	encoded, err := c.Marshal(decoded)
	if err != nil {
		return false
	}
	after := c.largeNumbers(encoded)
	for digits, count := range before {
		float, _ := strconv.ParseFloat(digits, 64)
		if rounded := digitsOf(float); after[digits] < count && after[rounded] > before[rounded] {
			return true
		}
	}
	return false
}

// largeNumbers counts how often each number of magnitude 2⁵³ or more occurs in an encoded value. The map's keys are
// decimal digits.
func (c *Codec) largeNumbers(encoded []byte) map[string]int {
	data, err := c.JSON(encoded)
	if err != nil {
		return nil
	}
	data = bytes.TrimSpace(bytes.TrimPrefix(data, []byte(byteOrderMark)))
	if !json.Valid(data) {
		return nil
	}
	counts := make(map[string]int)
	for r := (jsonReader{data: data}); r.at < len(data); {
		token := r.token()
		if strings.IndexByte("-0123456789", token[0]) < 0 {
			continue
		}
		switch float, _ := strconv.ParseFloat(token, 64); {
		case math.Abs(float) < 1<<53:
		case strings.ContainsAny(token, ".eE"):
			counts[digitsOf(float)]++
		default:
			counts[token]++
		}
	}
	return counts
}

func digitsOf(float float64) string { return strconv.FormatFloat(float, 'f', -1, 64) }

// hasInterface reports whether any part of a type is an empty interface, including unexported fields.
func hasInterface(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] {
		return false
	}
	seen[t] = true
	if t.Kind() == reflect.Pointer || isContainer(t) {
		return hasInterface(t.Elem(), seen)
	}
	if t.Kind() == reflect.Interface {
		return t.NumMethod() == 0
	}
	return hasField(t, func(f reflect.StructField) bool { return hasInterface(f.Type, seen) })
}
