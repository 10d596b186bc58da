package valuecodec

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/go-nearcache/nearcache/internal/values/erased"
	"github.com/go-nearcache/nearcache/internal/values/readonly"
	"github.com/go-nearcache/nearcache/internal/values/stdjson"
)

// A coverage lists the parts of a type that do not survive JSON encoding and decoding. Each string has the path of the
// first such part, or is empty.
type coverage struct {
	lost      []string // the fields that readers may need, and that no value keeps; each with the reason
	message   string   // a protobuf oneof, or a message with hidden fields
	mistagged string   // a field with the tag nearcache:"-" that JSON writes all the same
	column    string   // a field that JSON does not write, and that Config.Store may need
	dynamic   string   // an empty interface, whose content may be decoded as other types

	times *timeLayout

	undecodable    bool // JSON may write a value that it cannot decode
	ownMethods     bool // JSON methods may leave out a part
	dependsOnValue bool // only a value can show whether it survives
	inexact        bool // a part may change in a way that no reader minds, as when an empty slice becomes nil
}

var coverageOf = memoized(func(t reflect.Type) (c coverage) {
	c.visit(t.String(), t, make(map[reflect.Type]bool))
	c.times = timeLayoutOf(t)
	return c
})

// memoized returns a function that calls compute once for each type.
func memoized[T any](compute func(reflect.Type) T) func(reflect.Type) T {
	var known sync.Map
	return func(t reflect.Type) T {
		result, ok := known.Load(t)
		if !ok {
			result, _ = known.LoadOrStore(t, compute(t))
		}
		return result.(T)
	}
}

func (c *coverage) visit(path string, t reflect.Type, seen map[reflect.Type]bool) {
	t = pointee(t)
	if seen[t] {
		return
	}
	seen[t] = true
	encodes, decodes := stdjson.EncodesItself(t), stdjson.DecodesItself(t)
	switch kind := t.Kind(); {
	case kind == reflect.Interface && t.NumMethod() > 0:
		c.undecodable = true
	case kind == reflect.Interface:
		c.dynamic = cmp.Or(c.dynamic, path)
	case isWrapper(t) && isScalar(t):
		for f := range t.Fields() {
			if holdsTypeArgument(t, f) {
				c.visit(path, elementOf(f.Type), seen)
			}
		}
	case t.PkgPath() == "sync", encodes && isScalar(t):
	case t == reflect.TypeFor[url.Userinfo](): // few URLs have one
		c.dependsOnValue = true
	case encodes && (decodes || kind != reflect.Struct):
		c.ownMethods, c.undecodable = true, c.undecodable || !decodes
		c.dependsOnValue = c.dependsOnValue || !decodes || !isBytes(t) // json.RawMessage has no parts to compare
	case isOpaqueMessage(t):
		c.message = cmp.Or(c.message, path)
	case isContainer(t):
		c.visit(path+"[]", t.Elem(), seen)
	case kind == reflect.Struct:
		if encodes || decodes {
			c.ownMethods, c.dependsOnValue, c.undecodable = true, true, true
		}
		c.visitFields(path, t, seen)
	}
}

func (c *coverage) visitFields(path string, t reflect.Type, seen map[reflect.Type]bool) {
	for f := range t.Fields() {
		name := path + "." + f.Name
		omitsEmpty := isContainer(f.Type) && strings.Contains(f.Tag.Get("json"), ",omitempty")
		c.inexact = c.inexact || omitsEmpty || !isWritten(f) && holdsData(f)
		if isWritten(f) {
			c.noteWritten(name, t, f)
			c.visit(name, f.Type, seen)
		} else if mayBeColumn(t, f) {
			c.noteHidden(name, t, f)
		}
	}
	shadowed, clashing := hiddenByName(t)
	c.dependsOnValue = c.dependsOnValue || len(shadowed) > 0 // such as the unused ID of an embedded gorm.Model
	for _, f := range clashing {
		c.lost = append(c.lost, path+"."+f.Name+" (two fields have its name)")
	}
}

// noteWritten records what is wrong with a field that JSON writes, unless a method of its struct may put that right.
func (c *coverage) noteWritten(path string, owner reflect.Type, f reflect.StructField) {
	if stdjson.EncodesItself(owner) {
		return
	}
	if isWaived(f) && !stdjson.EncodesItself(pointee(f.Type)) {
		c.mistagged = cmp.Or(c.mistagged, path)
	}
	switch element := elementOf(f.Type); {
	case stdjson.DecodesItself(owner):
	case isOneof(f):
		c.message = cmp.Or(c.message, path)
	case element.Kind() == reflect.Interface && element.NumMethod() > 0:
		c.lost = append(c.lost, path+" (an interface with methods)")
	case !f.IsExported() && f.Type.Kind() == reflect.Pointer && len(jsonFieldsOf(element)) > 0:
		c.lost = append(c.lost, path+" (an embedded pointer to an unexported type)")
		c.undecodable = true
	}
}

// noteHidden records a field with data that JSON does not write.
func (c *coverage) noteHidden(path string, owner reflect.Type, f reflect.StructField) {
	c.column = cmp.Or(c.column, path)
	isSoftDeletion := f.Name == "DeletedAt" // queries leave such rows out, so a wrong guess costs only their caching
	switch {
	case isWaived(f):
	case isSoftDeletion, stdjson.DecodesItself(owner): // the method may fill the field
		c.dependsOnValue = true
	case f.Tag.Get("json") == "-":
		c.lost = append(c.lost, path+` (json:"-")`)
	default:
		c.lost = append(c.lost, path+" (unexported)")
	}
}

// isNeeded reports whether readers may need a field.
func isNeeded(owner reflect.Type, f reflect.StructField) bool {
	return mayBeColumn(owner, f) && !isWaived(f)
}

func isWaived(f reflect.StructField) bool { return f.Tag.Get("nearcache") == "-" }

// mayBeColumn reports whether a field can hold data of the database, and has no tag that says otherwise.
func mayBeColumn(owner reflect.Type, f reflect.StructField) bool {
	isOnce := func(f reflect.StructField) bool { return f.Type == reflect.TypeFor[sync.Once]() }
	gorm, t := f.Tag.Get("gorm"), pointee(f.Type)
	switch {
	case f.Tag.Get("db") == "-", f.Tag.Get("bun") == "-", gorm == "-", gorm == "-:all":
	case t == reflect.TypeFor[context.Context](), t == reflect.TypeFor[slog.Logger](), t.PkgPath() == "sync/atomic":
	case isMessage(owner) && f.Tag.Get("protobuf") == "": // the state of a generated message
	case !f.IsExported() && hasField(owner, isOnce): // the Once computes it again
	default:
		return holdsData(f)
	}
	return false
}

// isWritten reports whether encoding/json looks at a field.
func isWritten(f reflect.StructField) bool {
	return f.Tag.Get("json") != "-" && (f.IsExported() || f.Anonymous && pointee(f.Type).Kind() == reflect.Struct)
}

func holdsData(f reflect.StructField) bool {
	t := pointee(f.Type)
	return f.Name != "_" && t.Size() > 0 && t.PkgPath() != "sync" && t.Kind() != reflect.Func && t.Kind() != reflect.Chan
}

func isContainer(t reflect.Type) bool {
	return t.Kind() == reflect.Slice || t.Kind() == reflect.Array || t.Kind() == reflect.Map
}

// elementOf returns the type inside all pointers and containers that have no JSON methods.
func elementOf(t reflect.Type) reflect.Type {
	seen := make(map[reflect.Type]bool)
	for t = pointee(t); isContainer(t) && !stdjson.EncodesItself(t) && !stdjson.DecodesItself(t) && !seen[t]; {
		seen[t] = true
		t = pointee(t.Elem())
	}
	return t
}

func isBytes(t reflect.Type) bool {
	return (t.Kind() == reflect.Slice || t.Kind() == reflect.Array) && t.Elem().Kind() == reflect.Uint8
}

func isBasic(t reflect.Type) bool { return t.Kind() <= reflect.Float64 || t.Kind() == reflect.String }

// isScalar reports whether a type with JSON methods encodes as a single value and can decode it again. Examples are a
// time, a decimal and a nullable column.
func isScalar(t reflect.Type) bool {
	if !stdjson.DecodesItself(t) || t.Kind() == reflect.Map || t.Kind() == reflect.Slice {
		return false
	}
	if t.Kind() != reflect.Struct {
		return true
	}
	valid, hasValid := t.FieldByName("Valid")
	nullable := hasValid && (len(valid.Index) == 1 || t.NumField() == 1) // a model may embed one, and get its methods
	return nullable || !slices.ContainsFunc(reflect.VisibleFields(t), reflect.StructField.IsExported)
}

// isMessage reports whether a struct is a generated protobuf message. A struct that only embeds a message does not
// count.
func isMessage(t reflect.Type) bool {
	return t.Kind() == reflect.Struct && reflect.PointerTo(t).Implements(reflect.TypeFor[interface{ ProtoMessage() }]()) &&
		!hasField(t, func(f reflect.StructField) bool { return f.Anonymous })
}

func isOpaqueMessage(t reflect.Type) bool { return hasField(t, readonly.IsHiddenField) }

func hasField(t reflect.Type, match func(reflect.StructField) bool) bool {
	return t.Kind() == reflect.Struct && slices.ContainsFunc(slices.Collect(t.Fields()), match)
}

// protoRemedy is the part of an error message that shows the Codec for protobuf messages.
const protoRemedy = `set
	Codec: nearcache.Codec[*%[1]v]{
		Encode: func(m *%[1]v) ([]byte, error) { return proto.Marshal(m) },
		Decode: func(b []byte) (*%[1]v, error) { m := new(%[1]v); return m, proto.Unmarshal(b, m) },
	}`

// checkNotEmpty returns an error if JSON would write none of the data of a type, or of its elements.
func checkNotEmpty(t reflect.Type) error {
	t = elementOf(t)
	writesData := func(f reflect.StructField) bool { return isWritten(f) && holdsData(f) }
	hidesData := func(f reflect.StructField) bool { return !f.IsExported() && holdsData(f) }
	switch {
	case stdjson.EncodesItself(t), stdjson.DecodesItself(t):
	case isOpaqueMessage(t):
		return fmt.Errorf("JSON cannot see the fields of the protobuf message %[1]v: cache one message, and "+protoRemedy, t)
	case !isMessage(t) && !hasField(t, writesData) && hasField(t, hidesData):
		return fmt.Errorf("%v has no exported field, so it would come back empty: export its fields, or set a Codec", t)
	}
	return nil
}

// checkNoMessage returns an error if the JSON of a value lacks the fields of a protobuf message in it.
func (c coverage) checkNoMessage(value reflect.Value, data []byte) error {
	mayHold := c.message != "" || c.dynamic != "" && (bytes.Contains(data, []byte("{}")) || bytes.Contains(data, []byte(`"XXX_`)))
	if mayHold && anyWritten(value, func(v reflect.Value) bool { return isOpaqueMessage(v.Type()) && !v.IsZero() }) {
		return errors.New("JSON cannot see the fields of a protobuf message in it: set a Config.Codec that uses proto.Marshal")
	}
	return nil
}

// anyWritten reports whether match accepts any part of v that JSON writes. json.Marshal must have accepted v, which
// rules out cycles.
func anyWritten(v reflect.Value, match func(reflect.Value) bool) bool {
	if !v.IsValid() || stdjson.EncodesItself(v.Type()) && pointee(v.Type()) != bigIntType {
		return false
	}
	switch {
	case match(v):
		return true
	case v.Kind() == reflect.Pointer, v.Kind() == reflect.Interface:
		return anyWritten(v.Elem(), match)
	case v.Kind() == reflect.Struct:
		for f, part := range v.Fields() {
			if isWritten(f) && anyWritten(part, match) {
				return true
			}
		}
	case isContainer(v.Type()) && !isBytes(v.Type()):
		for key, part := range v.Seq2() {
			if key.Kind() == reflect.String && match(key) || anyWritten(part, match) {
				return true
			}
		}
	}
	return false
}

// HoldsScalar reports whether stored holds all of a string, a number or bytes. Such a value has no column that the
// database generates.
func (c *Codec) HoldsScalar(stored []byte) bool {
	isScalar := isBasic(c.Type) || c.Type == reflect.TypeFor[[]byte]()
	own, _ := c.entryIn(stored)
	return isScalar && !c.hasOtherFields(own.stamp) && (!c.isJSON() || c.isComplete(stored))
}

func (c *Codec) isComplete(stored []byte) bool {
	gaps := coverageOf(c.Type)
	mayLack := gaps.inexact || gaps.ownMethods || gaps.dependsOnValue || gaps.dynamic != ""
	own, _ := c.entryIn(stored)
	text, err := c.JSON(own.data)
	return err == nil && !mayLack && !c.hasOtherFields(own.stamp) && !stdjson.MayHaveReplacedBytes(text)
}

// Damage names a part of a value that the codec is known to have lost, or returns "". decoded is the result of decoding
// stored.
func (c *Codec) Damage(decoded erased.Value, stored []byte) string {
	if !c.isJSON() {
		return ""
	}
	gaps := coverageOf(c.Type)
	rounded := func(v reflect.Value) bool {
		return v.Kind() == reflect.Interface && v.Elem().CanFloat() && math.Abs(v.Elem().Float()) >= 1<<53
	}
	if gaps.dynamic != "" && !gaps.ownMethods && anyWritten(decoded.Reflect(), rounded) {
		return "a large number in " + gaps.dynamic
	}
	if c.Rounds(decoded, stored) {
		return "the last digits of a large number"
	}
	return gaps.column
}
