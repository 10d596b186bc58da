// Package readonly protects the values that all readers of a node share.
package readonly

import (
	"reflect"

	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/lists"
)

// Decoder makes a codec's values safe for append: their slices have no spare capacity, which readers would share.
// It changes a decoded value in place, because nobody else has it yet.
func Decoder(t reflect.Type, decode func([]byte) (erased.Value, error)) func([]byte) (erased.Value, error) {
	p := planOf(t)
	if !p.hasSlices {
		return decode
	}
	return func(data []byte) (erased.Value, error) {
		value, err := decode(data)
		if err == nil {
			c := clipper{owned: true}
			c.inPlace(p, value.Reflect())
		}
		return value, err
	}
}

// Clip returns a value of the program without spare capacity in its slices. It writes nothing that the value points
// to, and copies the parts that change. It leaves the parts alone whose address may matter: a pointer to a struct with
// unexported fields, and all pointers of a value with a cycle or with pointers as map keys.
func Clip(value erased.Value) erased.Value {
	p := planOf(value.Reflect().Type())
	if !p.hasSlices {
		return value
	}
	clipped, c := value.Copy(), clipper{}
	c.inPlace(p, clipped.Reflect())
	if c.addressesMatter {
		clipped, c = value.Copy(), clipper{addressesMatter: true}
		c.inPlace(p, clipped.Reflect())
	}
	return clipped
}

// A clipper visits one value.
type clipper struct {
	owned           bool // it may write all that the value points to
	addressesMatter bool // it must not copy the target of a pointer
	depth           int
	seen            map[reference]reflect.Value // the replacement, or the zero Value during the visit
}

// A reference identifies a pointer, a slice or a map.
type reference struct {
	of      reflect.Type
	address uintptr
	length  int
}

func referenceOf(v reflect.Value) reference {
	r := reference{of: v.Type(), address: v.Pointer()}
	if v.Kind() == reflect.Slice {
		r.length = v.Len()
	}
	return r
}

// treeDepth is how deep a decoded value counts as a tree, which saves the search for cycles.
const treeDepth = 4

// inPlace clips v, whose own memory the clipper may write. It reports whether that memory has changed.
func (c *clipper) inPlace(p *plan, v reflect.Value) (changed bool) {
	if !p.hasSlices {
		return false
	}
	switch v.Kind() {
	case reflect.Struct:
		for _, f := range p.fields {
			changed = c.inPlace(f.plan, writable(v.Field(f.index))) || changed
		}
	case reflect.Array:
		for i := range v.Len() {
			changed = c.inPlace(p.elem, v.Index(i)) || changed
		}
	case reflect.Interface:
		if v.IsNil() {
			return false
		}
		if dynamic := planOf(v.Elem().Type()); dynamic.hasSlices {
			content := copyOf(v.Elem())
			changed = c.inPlace(dynamic, content)
			if changed {
				v.Set(content)
			}
		}
	default:
		return !v.IsNil() && c.once(p, v)
	}
	return changed
}

// once follows a reference unless it has been followed before.
func (c *clipper) once(p *plan, v reflect.Value) (changed bool) {
	if !p.elem.hasSlices || c.owned && c.depth < treeDepth {
		return c.follow(p, v)
	}
	ref := referenceOf(v)
	replacement, seen := c.seen[ref]
	switch {
	case !seen:
		lists.Put(&c.seen, ref, reflect.Value{})
		changed = c.follow(p, v)
		c.seen[ref] = copyOf(v)
	case !replacement.IsValid():
		c.addressesMatter = true
	case replacement.Pointer() != ref.address || v.Kind() == reflect.Slice && v.Cap() > v.Len():
		v.Set(replacement)
		changed = true
	}
	return changed
}

func (c *clipper) follow(p *plan, v reflect.Value) (changed bool) {
	c.depth++
	defer func() { c.depth-- }()
	switch {
	case v.Kind() == reflect.Slice:
		return c.slice(p, v)
	case v.Kind() == reflect.Map:
		return c.entries(p, v)
	case c.owned:
		c.inPlace(p.elem, v.Elem())
	case !p.elem.private && !c.addressesMatter:
		if target := copyOf(v.Elem()); c.inPlace(p.elem, target) {
			v.Set(target.Addr())
			return true
		}
	}
	return false
}

// slice moves the elements if much capacity is spare, because L1 could no longer measure that memory.
func (c *clipper) slice(p *plan, v reflect.Value) (changed bool) {
	n, spare := v.Len(), v.Cap()-v.Len()
	moved := spare > n/8 && !p.elem.guarded
	if moved {
		move(v)
	} else if spare > 0 {
		v.SetCap(n)
	}
	visits := p.elem.hasSlices && (c.owned || !p.elem.guarded)
	for i := 0; visits && i < n; i++ {
		if moved || c.owned {
			c.inPlace(p.elem, v.Index(i))
		} else if element := copyOf(v.Index(i)); c.inPlace(p.elem, element) {
			move(v)
			moved = true
			v.Index(i).Set(element)
		}
	}
	return moved || spare > 0
}

// move gives a slice an array of its own, of just its length.
func move(slice reflect.Value) {
	exact := reflect.MakeSlice(slice.Type(), slice.Len(), slice.Len())
	reflect.Copy(exact, slice)
	slice.Set(exact)
}

func (c *clipper) entries(p *plan, v reflect.Value) (moved bool) {
	c.addressesMatter = c.addressesMatter || v.Type().Key().Kind() == reflect.Pointer
	element := reflect.New(v.Type().Elem()).Elem()
	for entry := copyOf(v).MapRange(); entry.Next(); {
		element.SetIterValue(entry)
		if !c.inPlace(p.elem, element) {
			continue
		}
		if !c.owned && !moved {
			own := reflect.MakeMapWithSize(v.Type(), v.Len())
			for key, value := range v.Seq2() {
				own.SetMapIndex(key, value)
			}
			v.Set(own)
			moved = true
		}
		v.SetMapIndex(entry.Key(), element)
	}
	return moved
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
