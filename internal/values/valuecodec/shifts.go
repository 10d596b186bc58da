package valuecodec

import (
	"bytes"
	"encoding/json"
	"reflect"
	"sync/atomic"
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
// if their type may shift a time with that offset.
func (l *timeLayout) hasShiftedScalar(value reflect.Value) (found bool) {
	l.find(value, scalarPart, func(scalar reflect.Value, layout *timeLayout) {
		isSafe := true
		layout.find(scalar, timePart, func(part reflect.Value, _ *timeLayout) {
			_, offset := timeIn(part).Zone()
			isSafe = isSafe && layout.keepsOffset(scalar.Type(), offset)
		})
		if !isSafe && !found {
			_, found = throughJSON(scalar)
		}
	})
	return found
}

// offsetVerdicts has the results of keepsOffset for each quarter of an hour from -12:00 to +14:00, or nil.
type offsetVerdicts [(12+14)*4 + 1]atomic.Pointer[bool]

// keepsOffset reports whether a scalar keeps the times with an offset, in seconds. It tries each usual offset once, and
// reports false for any other.
func (l *timeLayout) keepsOffset(t reflect.Type, offset int) bool {
	const quarter = 15 * 60
	i := offset/quarter + 12*4
	if offset%quarter != 0 || i < 0 || i >= len(l.verdicts) {
		return false
	}
	if keeps := l.verdicts[i].Load(); keeps != nil {
		return *keeps
	}
	// A zone with daylight saving time, or a date in another zone, shifts one of these times.
	zone := time.FixedZone("", offset)
	winter, summer := time.Date(2020, 1, 15, 0, 5, 0, 0, zone), time.Date(2020, 7, 15, 23, 55, 0, 0, zone)
	keeps := l.keepsSample(t, winter) && l.keepsSample(t, summer)
	l.verdicts[i].Store(&keeps)
	return keeps
}

// keepsSample makes a scalar that holds a time, and reports whether that time comes back without a shift.
func (l *timeLayout) keepsSample(t reflect.Type, at time.Time) bool {
	sample := reflect.New(t).Elem()
	for _, field := range sample.Fields() {
		if flag, _ := exposed(field); flag.Kind() == reflect.Bool { // such as Valid
			flag.SetBool(true)
		}
	}
	l.find(sample, timePart, func(part reflect.Value, _ *timeLayout) {
		part.Set(reflect.ValueOf(at).Convert(part.Type()))
	})
	returned, isShifted := throughJSON(sample)
	if !returned.IsValid() || isShifted {
		return false
	}
	hasTime := false
	l.find(returned, timePart, func(part reflect.Value, _ *timeLayout) {
		hasTime = hasTime || !timeIn(part).IsZero()
	})
	return hasTime
}

// throughJSON encodes a scalar, and decodes it again. If that fails, it returns the zero Value.
func throughJSON(scalar reflect.Value) (returned reflect.Value, isShifted bool) {
	defer func() { _ = recover() }() // the user's JSON method may panic
	own, decoded := reflect.New(scalar.Type()), reflect.New(scalar.Type())
	own.Elem().Set(scalar) // a MarshalJSON may write to its receiver
	encoded, err := json.Marshal(own.Interface())
	if err != nil || json.Unmarshal(encoded, decoded.Interface()) != nil {
		return reflect.Value{}, false
	}
	return decoded.Elem(), (&comparison{encoded: encoded}).inTimes(scalar, decoded.Elem()) != nil
}
