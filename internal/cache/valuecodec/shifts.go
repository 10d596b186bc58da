package valuecodec

import (
	"bytes"
	"encoding/json"
	"reflect"
	"time"
)

// This file finds the times that a type's own JSON methods move to another zone. For example, a method writes a time
// without its offset, and the other reads it as UTC.

// A difference below minShift is a loss of precision. One above maxShift is no matter of zones: the type drops a part
// of the time on purpose, as a time of day does.
const (
	minShift = time.Minute
	maxShift = 26 * time.Hour
)

// inTimes compares the times of a struct that inStruct does not reach: the struct itself, and its own methods' fields.
func (c *comparison) inTimes(given, returned reflect.Value) *loss {
	layout := timeLayoutOf(given.Type())
	given, isGiven := exposed(given)
	returned, isReturned := exposed(returned)
	if !isGiven || !isReturned {
		return nil
	}
	if layout.is&timePart != 0 && c.isShifted(timeIn(given), timeIn(returned)) {
		return &loss{why: shifted}
	}
	for _, f := range layout.fields {
		if f.holds&timePart == 0 || !layout.hasMethods || f.exported && !layout.isScalar {
			continue
		}
		if lost := c.of(f.in(given), f.in(returned)); lost != nil && lost.why == shifted {
			return lost
		}
	}
	return nil
}

// isShifted accepts a date that is written without a clock, and comes back as the same date.
func (c *comparison) isShifted(given, returned time.Time) bool {
	if shift := given.Sub(returned).Abs(); shift < minShift || shift > maxShift {
		return false
	}
	date := given.Format(time.DateOnly)
	keepsDate := returned.Format(time.DateTime) == date+" 00:00:00"
	return !keepsDate || !bytes.Contains(c.encoded, []byte(`"`+date+`"`))
}

// hasShiftedScalar reports whether JSON shifts the time of a scalar in a value. It decodes only those scalars, and only
// if their type may do that.
func hasShiftedScalar(value reflect.Value) (found bool) {
	timeLayoutOf(value.Type()).find(value, scalarPart, func(scalar reflect.Value, _ partKind) {
		if found || keepsAnyZone(scalar.Type()) {
			return
		}
		if returned, encoded, ok := throughJSON(scalar); ok {
			found = (&comparison{encoded: encoded}).inTimes(scalar, returned) != nil
		}
	})
	return found
}

// keepsAnyZone reports whether a scalar keeps an instant whose offset no zone has. Its methods then write that offset,
// or convert the time.
var keepsAnyZone = memoized(func(t reflect.Type) (keeps bool) {
	instant := time.Date(2020, 2, 3, 4, 5, 0, 0, time.FixedZone("", (3*60+17)*60))
	layout, sample := timeLayoutOf(t), reflect.New(t).Elem()
	for _, field := range sample.Fields() {
		if flag, _ := exposed(field); flag.Kind() == reflect.Bool { // such as Valid
			flag.SetBool(true)
		}
	}
	layout.find(sample, timePart, func(part reflect.Value, _ partKind) {
		part.Set(reflect.ValueOf(instant).Convert(part.Type()))
	})
	returned, _, ok := throughJSON(sample)
	if !ok {
		return false
	}
	layout.find(returned, timePart, func(part reflect.Value, _ partKind) { keeps = keeps || timeIn(part).Equal(instant) })
	return keeps
})

// throughJSON encodes a part of a value, and decodes it again.
func throughJSON(v reflect.Value) (returned reflect.Value, encoded []byte, ok bool) {
	defer func() { _ = recover() }() // the user's JSON method may panic
	own, decoded := reflect.New(v.Type()), reflect.New(v.Type())
	own.Elem().Set(v) // a MarshalJSON may write to its receiver
	encoded, err := json.Marshal(own.Interface())
	if err != nil {
		return returned, nil, false
	}
	return decoded.Elem(), encoded, json.Unmarshal(encoded, decoded.Interface()) == nil
}
