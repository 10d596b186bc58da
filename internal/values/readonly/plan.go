package readonly

import (
	"reflect"
	"strings"
	"sync"

	"github.com/go-nearcache/nearcache/internal/values/heapsize"
	"github.com/go-nearcache/nearcache/internal/values/stdjson"
)

// A plan says where the values of a type have slices that a reader can reach.
type plan struct {
	hasSlices     bool
	guarded       bool // the type has a lock, so it must be neither read nor copied
	decodesItself bool // its unmarshal method may have stored pointers to the program's memory

	elem   *plan
	fields []field // only the fields that contain slices
}

type field struct {
	index int
	plan  *plan
}

var plans sync.Map // reflect.Type to *plan

func planOf(t reflect.Type) *plan {
	known, ok := plans.Load(t)
	if !ok {
		known, _ = plans.LoadOrStore(t, build(t, make(map[reflect.Type]*plan)))
	}
	return known.(*plan)
}

// build makes the plan of a type. made includes the incomplete plans that a recursive type refers to.
func build(t reflect.Type, made map[reflect.Type]*plan) *plan {
	if p := made[t]; p != nil {
		return p
	}
	p := &plan{hasSlices: true, decodesItself: stdjson.DecodesItself(t)}
	made[t] = p
	switch t.Kind() {
	case reflect.Interface:
	case reflect.Slice:
		p.elem = build(t.Elem(), made)
	case reflect.Pointer, reflect.Array, reflect.Map:
		p.elem = build(t.Elem(), made)
		p.hasSlices, p.guarded = p.elem.hasSlices, t.Kind() == reflect.Array && p.elem.guarded
	case reflect.Struct:
		p.addFields(t, made)
	default:
		p.hasSlices = false
	}
	return p
}

func (p *plan) addFields(t reflect.Type, made map[reflect.Type]*plan) {
	if t.Size() > 0 && heapsize.Guarded(t) {
		p.guarded, p.hasSlices = true, false
		return
	}
	for f := range t.Fields() {
		leadsToInternals := f.Type.Kind() == reflect.Pointer || f.Type.Kind() == reflect.Interface
		if !isVisible(f) && leadsToInternals || f.Type.Size() == 0 {
			continue
		}
		part := build(f.Type, made)
		p.guarded = p.guarded || part.guarded
		if part.hasSlices {
			p.fields = append(p.fields, field{f.Index[0], part})
		}
	}
	p.hasSlices = len(p.fields) > 0
}

// IsHiddenField reports whether a field holds the data of an opaque protobuf message.
func IsHiddenField(f reflect.StructField) bool { return strings.HasPrefix(f.Name, "xxx_hidden_") }

// isVisible reports whether a field holds data that other packages can reach. Protobuf's bookkeeping fields do not
// count.
func isVisible(f reflect.StructField) bool {
	return f.IsExported() && !strings.HasPrefix(f.Name, "XXX_") || f.Anonymous || IsHiddenField(f)
}
