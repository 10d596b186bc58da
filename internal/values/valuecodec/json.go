// Package valuecodec converts between values and the bytes that Redis stores.
package valuecodec

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"sync"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/values/erased"
	"github.com/go-nearcache/nearcache/internal/values/readonly"
	"github.com/go-nearcache/nearcache/internal/values/stdjson"
)

// JSON returns the functions of the default codec for a type.
func JSON(t reflect.Type) (encode func(erased.Value) ([]byte, error), decode func([]byte) (erased.Value, error)) {
	form := sync.OnceValue(func() jsonForm { return jsonFormOf(t) })
	gaps, empty := coverageOf(t), checkNotEmpty(t)
	unmarshal := jsonDecoder(t)
	decode = func(data []byte) (erased.Value, error) {
		value, err := unmarshal(data)
		if err == nil {
			readonly.ClipJSON(value)
		}
		return value, stdjson.Redact(t, err)
	}
	return func(shared erased.Value) ([]byte, error) {
		value := shared.Copy() // a MarshalJSON may write to its receiver
		data, err := json.Marshal(form().addressed(value.Pointer()))
		if err != nil {
			return nil, stdjson.Redact(t, err)
		}
		if err := cmp.Or(empty, gaps.checkNoMessage(value.Reflect(), data)); err != nil {
			return nil, err
		}
		keepInstants(value.Reflect(), gaps.times, data)
		if hidden := form().hidden; hidden != nil {
			if _, failed := decode(data); failed != nil && !errors.Is(failed, errs.ErrNotFound) {
				return nil, fmt.Errorf("encoding/json does not call the methods of *%v for a %v in a map or an interface: store a *%v there: %w", hidden, hidden, hidden, failed)
			}
		}
		return data, nil
	}, decode
}

// A jsonForm says whether to pass a value or a pointer to json.Marshal. encoding/json calls a marshal method with a
// pointer receiver only for an addressable value.
type jsonForm struct {
	// byPointer means that a nested part has a marshal method with a pointer receiver, so the part must be addressable.
	byPointer bool
	// asIs means that a part has such a method, but no matching unmarshal method. The value is then passed without a
	// pointer, so that JSON writes the part's fields, which it can decode.
	asIs bool
	// hidden is the type of a part with such a method that cannot be made addressable: a value in a map other than the
	// outermost one.
	hidden reflect.Type
}

// addressed returns the argument for json.Marshal. value is a pointer to the value to encode.
func (f jsonForm) addressed(value any) any {
	v := reflect.ValueOf(value).Elem()
	if v.Kind() == reflect.Interface && v.NumMethod() == 0 && !v.IsNil() {
		if inner := v.Elem(); inner.Kind() == reflect.Struct || inner.Kind() == reflect.Array {
			return jsonFormOf(inner.Type()).addressed(addressOf(inner).Interface())
		}
	}
	switch {
	case f.asIs:
		return v.Interface()
	case !f.byPointer || v.Kind() != reflect.Map || v.IsNil():
		return value
	}
	pointers := reflect.MakeMapWithSize(reflect.MapOf(v.Type().Key(), reflect.PointerTo(v.Type().Elem())), v.Len())
	for entries := v.MapRange(); entries.Next(); {
		pointers.SetMapIndex(entries.Key(), addressOf(entries.Value()))
	}
	return pointers.Interface()
}

// addressOf returns a pointer to v, or to a copy if v is not addressable.
func addressOf(v reflect.Value) reflect.Value {
	if v.CanAddr() {
		return v.Addr()
	}
	p := reflect.New(v.Type())
	p.Elem().Set(v)
	return p
}

var jsonFormOf = memoized(func(t reflect.Type) jsonForm {
	search := jsonSearch{seen: make(map[jsonPlace]bool)}
	search.visit(t, true)
	return search.form
})

// jsonSearch looks for the parts of a type whose marshal method has a pointer receiver.
type jsonSearch struct {
	form jsonForm
	seen map[jsonPlace]bool
}

type jsonPlace struct {
	of          reflect.Type
	addressable bool
}

func (s *jsonSearch) visit(t reflect.Type, addressable bool) {
	place := jsonPlace{t, addressable}
	if s.seen[place] {
		return
	}
	s.seen[place] = true
	if t.Kind() != reflect.Pointer && t.Kind() != reflect.Interface {
		p := reflect.PointerTo(t)
		switch {
		case stdjson.MarshalJSON.In(t), stdjson.MarshalText.In(t) && !stdjson.MarshalJSON.In(p):
			return
		case stdjson.EncodesItself(t):
			readsOwnText := !stdjson.MarshalJSON.In(p) && stdjson.UnmarshalText.In(p)
			readable := stdjson.UnmarshalJSON.In(p) || readsOwnText
			switch {
			case !readable:
				s.form.asIs = true
			case addressable:
				s.form.byPointer = len(s.seen) > 1
			default:
				s.form.hidden = t
			}
			return
		}
	}
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice:
		s.visit(t.Elem(), true)
	case reflect.Array:
		s.visit(t.Elem(), addressable)
	case reflect.Map:
		// The values of the outermost map are addressable, because addressed replaces them with pointers.
		s.visit(t.Elem(), addressable && len(s.seen) == 1)
	case reflect.Struct:
		for f := range t.Fields() {
			if (f.IsExported() || f.Anonymous) && f.Tag.Get("json") != "-" {
				s.visit(f.Type, addressable)
			}
		}
	}
}

// CheckJSON returns an error for a type of which JSON can encode and decode no value at all.
func CheckJSON(t reflect.Type) error {
	t = pointee(t)
	if t := elementOf(t); t.Kind() == reflect.Interface && t.NumMethod() > 0 {
		return fmt.Errorf("JSON cannot tell which type a %v was: use a concrete type, or a Codec that knows them", t)
	}
	if err := checkNotEmpty(t); err != nil {
		return err
	}
	if part := unsupportedPart(t); part != nil {
		return fmt.Errorf("JSON has no form for a %v: leave the field out (`json:\"-\"`), or use another Codec", part)
	}
	return nil
}

// unsupportedPart returns the type of a part that every value of t has, and that JSON cannot write, or nil.
func unsupportedPart(t reflect.Type) reflect.Type {
	defer func() { _ = recover() }() // the user's marshal method may panic on the zero value
	zero := reflect.New(t)
	_, err := json.Marshal(zero.Interface())
	if err == nil {
		return unsupportedMap(zero.Elem())
	}
	if unsupported, ok := errors.AsType[*json.UnsupportedTypeError](err); ok {
		return unsupported.Type
	}
	return nil
}
