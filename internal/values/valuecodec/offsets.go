package valuecodec

import (
	"bytes"
	"math"
	"reflect"
	"time"
)

// keepInstants corrects the times in the JSON of a value whose offset has seconds, as most zones had before 1900. JSON
// drops those seconds. So the zero time that a driver returns in the local zone would come back as another instant.
//
// It corrects the text, because only the text shows whether a type's own method writes the offset at all.
func keepInstants(value reflect.Value, layout *timeLayout, data []byte) {
	if layout.holds&timePart == 0 {
		return
	}
	text, rest := nextOffsetTime(data)
	if text == nil {
		return
	}
	corrections := make(corrections)
	corrections.collect(value, layout)
	for ; text != nil && len(corrections) > 0; text, rest = nextOffsetTime(rest) {
		if corrected, found := corrections[readingIn(text)]; found {
			corrected.overwrite(text)
		}
	}
}

// A reading is the text of a time in RFC 3339, without its fraction of a second.
type reading [clockLength + offsetLength]byte

const (
	clockLength  = len("2006-01-02T15:04:05")
	offsetLength = len("+07:00")
)

func readingIn[T string | []byte](text T) (r reading) {
	copy(r[:clockLength], text)
	copy(r[clockLength:], text[len(text)-offsetLength:])
	return r
}

// readingsOf returns what JSON writes for a time, and an exact reading of that instant. That has its offset rounded up
// to a minute, so that a local midnight keeps its date.
func readingsOf(t time.Time) (written, exact reading) {
	_, offset := t.Zone()
	written, rounded := readingAt(t.Unix(), offset), offset+(60-offset%60)%60
	if rounded == offset || t.Unix()+int64(rounded) >= year10000 {
		return written, written
	}
	return written, readingAt(t.Unix(), rounded)
}

const year10000 = 253402300800 // in Unix seconds; RFC 3339 ends here

func readingAt(unix int64, offset int) (r reading) {
	time.Unix(unix+int64(offset), 0).UTC().AppendFormat(r[:0], time.RFC3339)
	sign, minutes := byte('+'), offset/60
	if minutes < 0 {
		sign, minutes = '-', -minutes
	}
	digit := func(n int) byte { return byte('0' + n%10) }
	hours := minutes / 60
	minutes %= 60
	copy(r[clockLength:], []byte{sign, digit(hours / 10), digit(hours), ':', digit(minutes / 10), digit(minutes)})
	return r
}

func (r reading) overwrite(text []byte) {
	copy(text, r[:clockLength])
	copy(text[len(text)-offsetLength:], r[clockLength:])
}

// looksLikeOffsetTime reports whether a text has the shape of a reading, with or without a fraction.
func looksLikeOffsetTime[T string | []byte](text T) bool {
	if len(text) < len(reading{}) || text[len("2006-01-02")] != 'T' {
		return false
	}
	sign := text[len(text)-offsetLength]
	return sign == '+' || sign == '-'
}

// nextOffsetTime returns the first string in JSON that looks like a time with an offset, or nil.
func nextOffsetTime(data []byte) (text, rest []byte) {
	const date = len("2006-01-02")
	for {
		at := bytes.IndexByte(data, 'T')
		if at < 0 {
			return nil, nil
		}
		if at > date && data[at-date-1] == '"' {
			if text, rest, _ = bytes.Cut(data[at-date:], []byte(`"`)); looksLikeOffsetTime(text) {
				return text, rest
			}
		}
		data = data[at+1:]
	}
}

// corrections map the readings of the times whose offset has seconds to exact readings.
type corrections map[reading]reading

// collect adds the corrections of a value. It leaves a reading that also stands for a string, or for another instant.
func (c corrections) collect(value reflect.Value, layout *timeLayout) {
	var previous time.Time
	latest := int64(math.MinInt64)
	layout.find(value, timePart, func(part reflect.Value, _ *timeLayout) {
		t := timeIn(part)
		if !hasOffsetSeconds(t) || t == previous { //nolint:staticcheck // a list repeats the zero time, with its zone
			return
		}
		written, exact := readingsOf(t)
		if earlier, known := c[written]; known && earlier != exact {
			exact = written
		}
		c[written] = exact
		previous, latest = t, max(latest, t.Unix())
	})
	if len(c) == 0 {
		return
	}
	layout.find(value, timePart|textPart, func(part reflect.Value, l *timeLayout) {
		switch {
		case l.is&timePart != 0:
			if t := timeIn(part); t.Unix() < latest+60 && !hasOffsetSeconds(t) {
				written, _ := readingsOf(t)
				delete(c, written)
			}
		case part.Kind() == reflect.String:
			if text := part.String(); looksLikeOffsetTime(text) {
				delete(c, readingIn(text))
			}
		default:
			for text, rest := nextOffsetTime(part.Bytes()); text != nil; text, rest = nextOffsetTime(rest) {
				delete(c, readingIn(text))
			}
		}
	})
}

func hasOffsetSeconds(t time.Time) bool {
	_, offset := t.Zone()
	return offset%60 != 0
}
