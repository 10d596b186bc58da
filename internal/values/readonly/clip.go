// Package readonly protects the values that all readers of a node share.
package readonly

import (
	"reflect"
	"slices"

	"github.com/go-nearcache/nearcache/internal/values/erased"
)

// Clip removes the spare capacity of the slices that a variable holds directly. A reader's append then copies the
// slice, instead of writing to shared memory. Clip follows no pointer, map or slice, because their targets may belong
// to the program.
//
// Clip returns the bytes of the removed capacity. They stay in memory, but package heapsize cannot see them afterwards.
func Clip(value erased.Value) (hidden int64) {
	var c clipper
	c.clip(planOf(value.Reflect().Type()), value.Reflect(), false)
	return c.hidden
}

// ClipJSON removes the spare capacity of all slices that encoding/json has allocated for a value. In a part with its
// own unmarshal method, it clips only what Clip would.
func ClipJSON(value erased.Value) {
	var c clipper
	c.clip(planOf(value.Reflect().Type()), value.Reflect(), true)
}

type clipper struct{ hidden int64 }

// clip removes the spare capacity of the slices in v, and reports whether it has modified v itself. owned means that
// the library has allocated all that v references, so clip may follow pointers.
func (c *clipper) clip(p *plan, v reflect.Value, owned bool) (changed bool) {
	if !p.hasSlices {
		return false
	}
	owned = owned && !p.decodesItself
	switch v.Kind() {
	case reflect.Struct:
		for _, f := range p.fields {
			changed = c.clip(f.plan, writable(v.Field(f.index)), owned) || changed
		}
	case reflect.Array:
		changed = c.elements(p, v, owned)
	case reflect.Interface:
		changed = !v.IsNil() && c.content(v, owned)
	case reflect.Slice:
		changed = c.slice(p, v, owned)
	case reflect.Map:
		if owned {
			c.entries(p, v)
		}
	default:
		if owned && !v.IsNil() {
			c.clip(p.elem, v.Elem(), true)
		}
	}
	return changed
}

func (c *clipper) elements(p *plan, list reflect.Value, owned bool) (changed bool) {
	for i := 0; p.elem.hasSlices && i < list.Len(); i++ {
		changed = c.clip(p.elem, list.Index(i), owned) || changed
	}
	return changed
}

func (c *clipper) content(v reflect.Value, owned bool) (changed bool) {
	if owned {
		if clipped := clipUntyped(v.Interface()); clipped != nil {
			v.Set(reflect.ValueOf(clipped))
			return true
		}
		return false
	}
	dynamic := planOf(v.Elem().Type())
	if !dynamic.hasSlices {
		return false
	}
	content := copyOf(v.Elem())
	changed = c.clip(dynamic, content, false)
	if changed {
		v.Set(content)
	}
	return changed
}

// clipUntyped clips what encoding/json has decoded into an interface, without the allocations of reflection.
// It returns the replacement of the value, or nil if the value stays.
func clipUntyped(value any) (replacement any) {
	switch v := value.(type) {
	case map[string]any:
		for name, member := range v {
			if clipped := clipUntyped(member); clipped != nil {
				v[name] = clipped
			}
		}
	case []any:
		for i, element := range v {
			if clipped := clipUntyped(element); clipped != nil {
				v[i] = clipped
			}
		}
		if worthCopying(len(v), cap(v)) {
			return slices.Clip(slices.Clone(v))
		}
		if cap(v) > len(v) {
			return slices.Clip(v)
		}
	}
	return nil
}

// worthCopying reports whether a slice has so much spare capacity that copying it to free that memory pays off.
func worthCopying(length, capacity int) bool { return capacity-length > length/8 }

func (c *clipper) slice(p *plan, v reflect.Value, owned bool) (changed bool) {
	n, spare := v.Len(), v.Cap()-v.Len()
	if owned && worthCopying(n, v.Cap()) && !p.elem.guarded {
		exact := reflect.MakeSlice(v.Type(), n, n)
		reflect.Copy(exact, v)
		v.Set(exact)
	} else if spare > 0 {
		v.SetCap(n)
		c.hidden += int64(spare) * int64(v.Type().Elem().Size())
	}
	if owned {
		c.elements(p, v, true)
	}
	return spare > 0
}

func (c *clipper) entries(p *plan, v reflect.Value) {
	element := reflect.New(v.Type().Elem()).Elem()
	for entry := v.MapRange(); entry.Next(); {
		element.SetIterValue(entry)
		if c.clip(p.elem, element, true) {
			v.SetMapIndex(entry.Key(), element)
		}
	}
}

func copyOf(v reflect.Value) reflect.Value {
	own := reflect.New(v.Type()).Elem()
	own.Set(v)
	return own
}

// writable gives access to an addressable field, also an unexported one.
func writable(field reflect.Value) reflect.Value {
	if field.CanSet() {
		return field
	}
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
}
