package valuecodec

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/values/erased"
	"github.com/go-nearcache/nearcache/internal/values/stdjson"
)

const (
	null          = "null"
	byteOrderMark = "\ufeff"
	jsonSpace     = " \t\r\n"
)

// errNull is the error for a stored JSON null, if the value type has no equivalent of null.
var errNull = errors.New("null is stored")

// jsonDecoder returns a json.Unmarshal for t that also reads JSON written by other languages. It rejects a null that
// would silently become a zero value or element. A null in a struct field counts as an absent field. If json.Unmarshal
// fails, the decoder converts numbers such as 42.0 and times that are not RFC 3339, and tries again.
//
// A whole value of 1 or 0 reads as a bool, because go-redis writes a bool like that. Fields and elements do not.
func jsonDecoder(t reflect.Type) func([]byte) (erased.Value, error) {
	all := make(shapes)
	root := all.of(t)
	absentIfNull := t.Kind() == reflect.Pointer || t.Kind() == reflect.Interface
	delimiters := elementDelimiters(all)
	isBool := root.of.Kind() == reflect.Bool && !stdjson.DecodesItself(root.of)
	return func(data []byte) (value erased.Value, err error) {
		data = bytes.TrimPrefix(data, []byte(byteOrderMark))
		text := bytes.TrimSpace(data)
		switch isNull := string(text) == null; {
		case isBool && string(text) == "1":
			data = []byte("true")
		case isBool && string(text) == "0":
			data = []byte("false")
		case isNull && absentIfNull:
			return value, fmt.Errorf("%w: null is stored", errs.ErrNotFound)
		case isNull && !root.nullable():
			return value, fmt.Errorf("%w, and a %v cannot be null: delete the key instead, or cache a pointer, for which null means no item", errNull, root.of)
		}
		value = erased.New(t)
		err = json.Unmarshal(data, value.Pointer())
		mayHoldNull := delimiters != "" && hasNullAfter(data, delimiters)
		if err == nil && !mayHoldNull || err != nil && !json.Valid(data) {
			return value, err
		}
		r := jsonReader{data: data, converts: err != nil}
		if err := r.value(root, r.token()); err != nil {
			return erased.Value{}, err
		}
		if r.converted != nil {
			value = erased.New(t)
			err = json.Unmarshal(append(r.converted, data[r.copied:]...), value.Pointer())
		}
		if _, mistyped := errors.AsType[*json.UnmarshalTypeError](err); mistyped {
			err = fmt.Errorf("%w: change the writer or the Go type, or give the type an UnmarshalJSON method", err)
		}
		return value, err
	}
}

// elementDelimiters returns the characters that can precede an element that must not be null. A null after any other
// character needs no second pass over the JSON. That covers the null fields of a struct, unless it has such a map.
func elementDelimiters(all shapes) string {
	var ofMaps, ofLists string
	for _, s := range all {
		switch {
		case s.element == nil || hasNil(s.of.Elem()):
		case s.of.Kind() == reflect.Map:
			ofMaps = ":"
		default:
			ofLists = "[,"
		}
	}
	return ofMaps + ofLists
}

// hasNullAfter reports whether the text null follows one of the delimiters, apart from white space.
func hasNullAfter(data []byte, delimiters string) bool {
	for {
		before, after, found := bytes.Cut(data, []byte(null))
		if !found {
			return false
		}
		before = bytes.TrimRight(before, jsonSpace)
		if len(before) > 0 && strings.IndexByte(delimiters, before[len(before)-1]) >= 0 {
			return true
		}
		data = after
	}
}

// A jsonReader walks valid JSON together with the shape of its Go type. It finds null elements, and converts numbers
// and times.
type jsonReader struct {
	data []byte
	at   int

	converts  bool   // convert the numbers and times that encoding/json rejects
	converted []byte // data[:copied] with the conversions; nil if there are none
	copied    int

	path []string // the names of the enclosing fields; map keys are left out, because logs show the path
}

// token returns the next bracket, string, number or literal. It skips commas and colons.
func (r *jsonReader) token() string {
	text := rueidis.BinaryString(r.data)
	for strings.IndexByte(jsonSpace+",:", text[r.at]) >= 0 {
		r.at++
	}
	start := r.at
	switch r.at++; text[start] {
	case '{', '}', '[', ']':
	case '"':
		for ; text[r.at] != '"'; r.at++ {
			if text[r.at] == '\\' {
				r.at++
			}
		}
		r.at++
	default:
		for r.at < len(text) && strings.IndexByte(jsonSpace+",]}", text[r.at]) < 0 {
			r.at++
		}
	}
	return text[start:r.at]
}

// value reads the value that begins with token.
func (r *jsonReader) value(s *shape, token string) error {
	switch {
	case token == "[" || token == "{":
		return r.members(s, token == "{")
	case s == nil || !r.converts:
	case s.of == timeType && token != null && new(time.Time).UnmarshalJSON([]byte(token)) != nil:
		return r.convert(s, token, toRFC3339, "value", "write the time as RFC 3339 with an offset, such as 2024-03-04T10:00:00Z")
	case s.isInteger() && strings.IndexByte("-0123456789", token[0]) >= 0 && strings.ContainsAny(token, ".eE"):
		return r.convert(s, token, toInteger, "number", "write a whole number without a point or an exponent, or make the Go type a float64")
	}
	return nil
}

// members reads the rest of an array or an object.
func (r *jsonReader) members(s *shape, named bool) error {
	for token := r.token(); token != "]" && token != "}"; token = r.token() {
		var member field
		if named {
			if s != nil && s.fields != nil {
				member = s.field(unquote(token))
			}
			token = r.token()
		}
		if s != nil && s.element != nil {
			if member.shape = s.element; token == null && !member.nullable() {
				return r.mismatch(member.shape, "null element", "leave the element out, or make the elements pointers")
			}
		}
		depth := len(r.path)
		if member.name != "" {
			r.path = append(r.path, member.name)
		} else if stdjson.V2 {
			r.path = append(r.path, "*") // stdjson.FieldPath expects a key or an index here
		}
		if err := r.value(member.shape, token); err != nil {
			return err
		}
		r.path = r.path[:depth]
	}
	return nil
}

// convert replaces the token that was read last. The function to returns "" if it cannot convert the token.
func (r *jsonReader) convert(s *shape, token string, to func(string) string, found, remedy string) error {
	replacement := to(token)
	if replacement == "" {
		return r.mismatch(s, found, remedy)
	}
	r.converted = append(append(r.converted, r.data[r.copied:r.at-len(token)]...), replacement...)
	r.copied = r.at
	return nil
}

func (r *jsonReader) mismatch(s *shape, found, remedy string) error {
	return fmt.Errorf("%w: %s", &json.UnmarshalTypeError{Value: found, Type: s.of, Offset: int64(r.at), Field: strings.Join(r.path, ".")}, remedy)
}

// unquote returns the content of a JSON string, and any other token unchanged.
func unquote(token string) string {
	if !strings.Contains(token, `\`) {
		return strings.Trim(token, `"`)
	}
	var text string
	_ = json.Unmarshal([]byte(token), &text) // the token is valid
	return text
}

// toRFC3339 converts a time with a space for the T, or with an offset such as +0100 or +01. It guesses no time zone.
func toRFC3339(token string) string {
	text := strings.ToUpper(unquote(token))
	if date := len(time.DateOnly); len(text) > date && text[date] == ' ' {
		text = text[:date] + "T" + text[date+1:]
	}
	for _, offset := range []string{"Z07:00", "Z0700", "Z07", " Z07:00", " Z0700"} {
		if t, err := time.Parse("2006-01-02T15:04:05"+offset, text); err == nil {
			return strconv.Quote(t.Format(time.RFC3339Nano))
		}
	}
	return ""
}

// toInteger converts a whole number such as 42.0 or 4.2e1 to 42. It returns "" for a fraction, and for numbers from 2⁵³
// on, which the writer's float may have rounded.
func toInteger(token string) string {
	const longest = 64 // with the range below, this bounds the exponent and so the work of big.Rat
	f, _ := strconv.ParseFloat(token, 64)
	mantissa, _, _ := strings.Cut(strings.ToLower(token), "e")
	switch {
	case strings.Trim(mantissa, "-0.") == "":
		return "0"
	case len(token) > longest || math.Abs(f) < 1 || math.Abs(f) >= 1<<53:
		return ""
	}
	if exact, ok := new(big.Rat).SetString(token); ok && exact.IsInt() {
		return exact.Num().String()
	}
	return ""
}
