package valuecodec

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/base/usercode"
	"github.com/go-nearcache/nearcache/internal/values/erased"
	"github.com/go-nearcache/nearcache/internal/values/heapsize"
	"github.com/go-nearcache/nearcache/internal/values/stdjson"
)

// This file finds the losses that only a value shows. CheckLossless has already refused those that its type shows.

// A loss is a part of a value that has not survived the codec. It contains no cached data.
type loss struct{ path, why string }

// These are the reasons of losses, each with its remedies.
const (
	notUTF8 = "is not UTF-8: use []byte, call strings.ToValidUTF8" + orAccept
	inexact = "holds bytes or an integer beyond 2⁵³ in an interface: use a concrete type or json.RawMessage" + orAccept
	changed = `does not come back as it was: cache a struct of your own, tag the field nearcache:"-"` + orAccept
	shifted = "comes back as another instant: let its JSON methods write the offset, or use a time.Time" + orAccept

	undecodable = "does not decode again: cache a struct of your own, or set a Config.Codec that can carry it"

	orAccept = ", or accept the change with Codec: nearcache.JSON"
)

func (l *loss) Unwrap() error { return errs.ErrInvalidValue }
func (l *loss) Error() string { return fmt.Sprintf("%v: in JSON, %s %s", l.Unwrap(), l.path, l.why) }

// under puts a step before the path of a loss, which may be nil.
func (l *loss) under(step string) *loss {
	if l != nil {
		l.path = step + l.path
	}
	return l
}

// IsLoss reports whether an error says that JSON would change a value.
func IsLoss(err error) bool {
	_, ok := errors.AsType[*loss](err)
	return ok
}

// mayChange reports whether the default codec can have changed a value that it has encoded as data. It is cheaper than
// decoding, and false for most values.
func (c *Codec) mayChange(value erased.Value, data []byte) bool {
	if !c.Default {
		return false
	}
	gaps := coverageOf(c.Type)
	return gaps.dependsOnValue || stdjson.MayHaveReplacedBytes(data) || gaps.times.hasShiftedScalar(value.Reflect()) ||
		gaps.dynamic != "" && anyWritten(value.Reflect(), needsItsType)
}

// checkUnchanged returns an error if the default codec has changed a value. returned is the result of decoding data.
func (c *Codec) checkUnchanged(given, returned erased.Value, data []byte) error {
	if lost := (&comparison{encoded: data}).of(given.Reflect(), returned.Reflect()); lost != nil {
		return lost.under(c.Type.String())
	}
	return nil
}

// comparesOwnCodec reports whether a test wants to know what the user's own codec loses.
func (c *Codec) comparesOwnCodec() bool { return c.CompareAll && !c.isJSON() }

func (c *Codec) logLoss(given, returned erased.Value) {
	lost := (&comparison{ownCodec: true}).of(given.Reflect(), returned.Reflect())
	if lost != nil && c.failureLog.Allow(time.Second) {
		c.Logger.LogAttrs(usercode.Advice(context.Background()), slog.LevelError,
			"nearcache: the codec loses a part of a value, and all readers get the rest: "+
				`correct Config.Codec, or tag the field nearcache:"-"`,
			slog.String("cache", c.Keys.Cache), slog.String("field", c.Type.String()+lost.path))
	}
}

// A comparison finds the first part of a value that its decoded form lacks.
type comparison struct {
	encoded  []byte     // the JSON between the two forms; nil with ownCodec
	ownCodec bool       // the codec is not JSON, so it may leave out any field
	isMended bool       // the decoded form has got its bytes and large integers back: see mended
	followed references // methods can hide a cycle from the codec, and restore it
}

// references is a set of the pointers and maps that a walk has followed.
type references map[pointer]bool

type pointer struct {
	address uintptr
	to      reflect.Type
}

// add reports whether a pointer or a map is met for the first time.
func (r *references) add(v reflect.Value) (isNew bool) {
	p := pointer{v.Pointer(), v.Type()}
	isNew = !(*r)[p]
	lists.Put((*map[pointer]bool)(r), p, true)
	return isNew
}

func (c *comparison) of(given, returned reflect.Value) *loss {
	switch t := given.Type(); {
	case t.Kind() == reflect.String:
		return lossInText(given.String(), returned.String())
	case isBasic(t):
		if isNaN := !given.Equal(given); !isNaN && !given.Equal(returned) {
			return &loss{why: changed}
		}
	case hasNil(t) && (given.IsNil() || returned.IsNil()): // inStruct has decided whether that matters
	case t.Kind() == reflect.Interface:
		return c.inInterface(given.Elem(), returned.Elem())
	case t.Kind() == reflect.Pointer && c.followed.add(given):
		return c.of(given.Elem(), returned.Elem())
	case t.Kind() == reflect.Struct:
		return c.inStruct(given, returned)
	case t.Kind() == reflect.Map && c.followed.add(given):
		return c.inMap(given, returned).under("[…]")
	case (t.Kind() == reflect.Slice || t.Kind() == reflect.Array) && !isBytes(t):
		return c.inList(given, returned).under("[]")
	}
	return nil
}

// inInterface accepts that JSON's own types replace the content of an interface, as float64 does a small int.
func (c *comparison) inInterface(given, returned reflect.Value) *loss {
	switch {
	case given.Type() == returned.Type():
		return c.of(given, returned)
	case c.ownCodec, c.isMended, returned.Type() == numberType:
	case anyWritten(given, needsItsType):
		return &loss{why: inexact}
	case anyWritten(given, isBinary):
		return &loss{why: notUTF8}
	}
	return nil
}

func (c *comparison) inStruct(given, returned reflect.Value) *loss {
	for _, f := range comparedFieldsOf(given.Type()) {
		a, absent := given.FieldByIndexErr(f.Index)
		b, dropped := returned.FieldByIndexErr(f.Index)
		switch {
		case absent != nil:
		case dropped != nil || (f.atRisk || c.ownCodec) && isBlank(b):
			if !isBlank(a) {
				return &loss{"." + f.Name, changed}
			}
		case f.IsExported() || f.Anonymous:
			if lost := c.of(a, b); lost != nil {
				return lost.under("." + f.Name)
			}
		}
	}
	return c.inTimes(given, returned)
}

func (c *comparison) inMap(given, returned reflect.Value) *loss {
	for key, element := range given.Seq2() {
		if key.Kind() == reflect.String && !utf8.ValidString(key.String()) && !c.ownCodec {
			return &loss{why: notUTF8}
		}
		if other := returned.MapIndex(key); other.IsValid() { // a key such as a time need not come back equal
			if lost := c.of(element, other); lost != nil {
				return lost
			}
		}
	}
	if returned.Len() < given.Len() {
		return &loss{why: changed}
	}
	return nil
}

func (c *comparison) inList(given, returned reflect.Value) *loss {
	if given.Len() != returned.Len() {
		return &loss{why: changed}
	}
	for i := range given.Len() {
		if lost := c.of(given.Index(i), returned.Index(i)); lost != nil {
			return lost
		}
	}
	return nil
}

// A comparedField is a field that readers need.
type comparedField struct {
	reflect.StructField
	atRisk bool // JSON may leave it out. Any other field may come back empty, as a pointer to a nil slice does.
}

var comparedFieldsOf = memoized(func(t reflect.Type) (fields []comparedField) {
	encodes, decodes, hasLock := stdjson.EncodesItself(t), stdjson.DecodesItself(t), heapsize.Guarded(t)
	if encodes && (hasLock || isScalar(t)) { // the method may take the lock
		return nil
	}
	readsPrivate := !hasLock && (!encodes || !decodes) // a pair of methods decides which private fields count
	for f := range t.Fields() {
		switch {
		case isWritten(f) && !isWaived(f):
			fields = append(fields, comparedField{f, encodes || decodes})
		case isNeeded(t, f) && (f.IsExported() || readsPrivate):
			fields = append(fields, comparedField{f, true})
		}
	}
	shadowed, _ := hiddenByName(t)
	for _, f := range shadowed {
		fields = append(fields, comparedField{f, true})
	}
	return fields
})

func lossInText(given, returned string) *loss {
	switch {
	case given == returned || given == "":
	case utf8.ValidString(given):
		return &loss{why: changed}
	case !isText(given):
		return &loss{why: notUTF8}
	}
	return nil
}

// isText reports whether s is UTF-8, except perhaps for a last character that an excerpt has cut. That character is
// lost already. So it must not fail a write, or keep a list of excerpts from being cached.
func isText(s string) bool {
	s = strings.TrimRight(s, ".… ")
	for cut := range min(utf8.UTFMax, len(s)+1) {
		if at := len(s) - cut; !utf8.FullRuneInString(s[at:]) && utf8.ValidString(s[:at]) {
			return true
		}
	}
	return false
}

func isBinary(v reflect.Value) bool { return v.Kind() == reflect.String && !isText(v.String()) }

var numberType = reflect.TypeFor[json.Number]()

// needsItsType reports whether JSON restores v only if it knows the type. In an interface, bytes come back in base64,
// and a large integer is rounded.
func needsItsType(v reflect.Value) bool {
	const exact = 1 << 53
	switch {
	case v.CanInt():
		return v.Int() > exact || v.Int() < -exact
	case v.CanUint():
		return v.Uint() > exact
	case v.Type() == bigIntType:
		return addressOf(v).Interface().(*big.Int).CmpAbs(big.NewInt(exact)) > 0
	case v.Type() == numberType:
		n, _ := strconv.ParseInt(v.String(), 10, 64) // 0 for a fraction, and the limit for a longer integer
		return n > exact || n < -exact
	}
	return v.Kind() == reflect.Slice && isBytes(v.Type()) && v.Len() > 0
}

// isBlank reports whether a value holds no data. An empty slice is blank, and so is a zero time with a location.
func isBlank(v reflect.Value) bool {
	t := v.Type()
	if t.Kind() != reflect.Struct {
		return v.IsZero() || isContainer(t) && v.Len() == 0
	}
	holdsData := func(f comparedField) bool {
		part, absent := v.FieldByIndexErr(f.Index)
		return absent == nil && !isBlank(part)
	}
	switch fields := comparedFieldsOf(t); {
	case len(fields) > 0 || heapsize.Guarded(t):
		return !slices.ContainsFunc(fields, holdsData)
	case v.CanInterface() && t.Implements(reflect.TypeFor[zeroer]()):
		return v.Interface().(zeroer).IsZero()
	}
	return v.IsZero()
}

type zeroer interface{ IsZero() bool }
