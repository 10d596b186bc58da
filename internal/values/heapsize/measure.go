package heapsize

import "reflect"

// measure returns the bytes that v references. p is the plan of its type.
func (w *walk) measure(p *plan, v reflect.Value) int64 {
	if p.leaf || p.zone && isSharedZone(v) {
		return 0
	}
	if w.ledger != nil {
		return w.measureShared(p, v)
	}
	return w.measureOwn(p, v)
}

func (w *walk) measureOwn(p *plan, v reflect.Value) (size int64) {
	if p.sized {
		return max(w.ofSized(v), 0)
	}
	switch v.Kind() {
	case reflect.String:
		return allocated(v.Len(), false)
	case reflect.Pointer:
		if w.reaches(v) {
			return allocated(p.elem.size, p.elem.pointers) + w.measure(p.elem, v.Elem())
		}
	case reflect.Interface:
		if v.CanInterface() {
			return w.ofAny(v.Interface())
		} else if !v.IsNil() {
			return w.ofDynamic(v.Elem())
		}
	case reflect.Slice:
		if v.Cap() > 0 && w.reaches(v) {
			return allocated(v.Cap()*p.elem.size, p.elem.pointers) + w.ofElements(p.elem, v)
		}
	case reflect.Array:
		return w.ofElements(p.elem, v)
	case reflect.Map:
		return w.ofMap(p, v)
	case reflect.Struct:
		w.partial = w.partial || p.hidden
		for _, f := range p.fields {
			size += w.measure(f.plan, v.Field(f.index))
		}
	}
	return size
}

// reaches reports whether a pointer, a slice or a map references an address that the walk has not counted.
func (w *walk) reaches(v reflect.Value) bool { return !v.IsNil() && w.visits(v.Pointer()) }

func (w *walk) ofElements(elem *plan, v reflect.Value) (size int64) {
	if elem.leaf {
		return 0
	}
	for i := range v.Len() {
		size += w.measure(elem, v.Index(i))
	}
	return size
}

func (w *walk) ofSized(v reflect.Value) int64 {
	switch pointer := v.Kind() == reflect.Pointer; {
	case pointer && !w.reaches(v), !v.CanInterface(): // the methods of an unexported field cannot be called
		return 0
	case pointer:
		return heapBytes(v) + allocated(int(v.Type().Elem().Size()), true)
	case v.CanAddr():
		return heapBytes(v.Addr())
	}
	if v.Type().Implements(sizedType) {
		return heapBytes(v)
	}
	p := reflect.New(v.Type())
	p.Elem().Set(v)
	return heapBytes(p)
}

// heapBytes calls HeapBytes. A panic, as from a nil embedded pointer, counts as 0 bytes, because it must not fail the
// read of the value.
func heapBytes(sized reflect.Value) int64 {
	defer func() { _ = recover() }()
	return sized.Interface().(Sized).HeapBytes()
}

// ofAny measures the content of an interface. It avoids reflection for the types that JSON, MessagePack and other
// codecs decode into.
func (w *walk) ofAny(value any) int64 {
	if w.ledger != nil && value != nil {
		return w.ofDynamic(reflect.ValueOf(value))
	}
	switch v := value.(type) {
	case nil, bool:
		return 0
	case float64, int, int64, uint64:
		return 8
	case string:
		return 16 + allocated(len(v), false)
	case map[string]any:
		return ofStringMap(w, v, w.ofAny)
	case []any:
		if cap(v) == 0 || !w.reaches(reflect.ValueOf(value)) {
			return 24
		}
		size := 24 + allocated(cap(v)*16, true)
		for _, e := range v {
			size += w.ofAny(e)
		}
		return size
	}
	return w.ofDynamic(reflect.ValueOf(value))
}

// ofDynamic measures what an interface holds, which is allocated separately unless it is a pointer.
func (w *walk) ofDynamic(v reflect.Value) int64 {
	p := planOf(v.Type())
	size := w.measure(p, v)
	switch v.Kind() {
	case reflect.Pointer, reflect.Map, reflect.Chan, reflect.Func, reflect.UnsafePointer:
	case reflect.Bool, reflect.Int8, reflect.Uint8: // the runtime boxes one-byte values without allocating
	default:
		size += allocated(p.size, p.pointers)
	}
	return size
}
