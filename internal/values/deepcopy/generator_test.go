package deepcopy

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"math/big"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"sync"
	"time"
)

// This file generates types and their values.

// A unit's decoder links it to the program's table, but only for a known name.
type unit struct{ name *string }

var meter = new("m")

func (u unit) MarshalJSON() ([]byte, error) { return json.Marshal(u.name) }

func (u *unit) UnmarshalJSON(data []byte) error {
	err := json.Unmarshal(data, &u.name)
	if u.name != nil && *u.name == *meter {
		u.name = meter
	}
	return err
}

type tree struct {
	Parent   *tree `json:"-"`
	Children []*tree
	ByName   map[string]tree
}

type embedded struct{ Notes []string }

type guarded struct {
	sync.Mutex
	embedded
}

type document any

var leaves = []reflect.Type{
	reflect.TypeFor[int](), reflect.TypeFor[uint8](), reflect.TypeFor[string](), reflect.TypeFor[bool](),
	reflect.TypeFor[struct{}](), reflect.TypeFor[any](), reflect.TypeFor[document](), reflect.TypeFor[time.Time](),
	reflect.TypeFor[netip.Addr](), reflect.TypeFor[sql.NullString](), reflect.TypeFor[json.RawMessage](),
	reflect.TypeFor[*big.Int](), reflect.TypeFor[tree](), reflect.TypeFor[struct{ embedded }](),
	reflect.TypeFor[int16](), reflect.TypeFor[float32](), reflect.TypeFor[map[string]any](),
	reflect.TypeFor[unit](), reflect.TypeFor[*guarded](), reflect.TypeFor[map[int64]string](),
}

type generator struct{ *rand.Rand }

func (g generator) newType(depth int) reflect.Type {
	if depth == 0 {
		return leaves[g.IntN(len(leaves))]
	}
	switch elem := g.newType(g.IntN(depth)); g.IntN(7) {
	case 0:
		return reflect.PointerTo(elem)
	case 1:
		return reflect.SliceOf(elem)
	case 2:
		return reflect.ArrayOf(g.IntN(3), elem)
	case 3:
		return reflect.MapOf(reflect.TypeFor[string](), elem)
	case 4:
		return reflect.MapOf(reflect.TypeFor[int](), elem)
	}
	fields := make([]reflect.StructField, 1+g.IntN(4))
	for i := range fields {
		fields[i] = reflect.StructField{Name: fmt.Sprint("F", i), Type: g.newType(depth - 1)}
	}
	return reflect.StructOf(fields)
}

func (g generator) untyped(depth int) any {
	switch g.IntN(3 + min(depth, 2)) {
	case 0:
		return nil
	case 1:
		return g.Float64()
	case 2:
		return "text"
	case 3:
		return []any{g.untyped(depth - 1), g.untyped(depth - 1)}[:g.IntN(3)]
	}
	return map[string]any{"a": g.untyped(depth - 1), "b": g.untyped(depth - 1)}
}

// fill gives a variable a random value. It writes through the references that the variable already has.
func (g generator) fill(v reflect.Value, depth int) {
	if v.CanSet() && g.fillLeaf(v.Addr().Interface()) {
		return
	}
	isNil := (v.Kind() == reflect.Pointer || v.Kind() == reflect.Slice || v.Kind() == reflect.Map) && v.IsNil()
	if isNil && (depth <= 0 || g.IntN(5) == 0) {
		return
	}
	switch v.Kind() {
	case reflect.Pointer:
		if isNil {
			v.Set(reflect.New(v.Type().Elem()))
		}
		g.fill(v.Elem(), depth-1)
	case reflect.Slice, reflect.Array:
		if n := g.IntN(4); isNil {
			v.Set(reflect.MakeSlice(v.Type(), n, n))
		}
		for _, element := range v.Seq2() {
			g.fill(element, depth-1)
		}
	case reflect.Map:
		if isNil {
			v.Set(reflect.MakeMap(v.Type()))
		}
		keys := v.MapKeys()
		for range min(g.IntN(3), max(depth, 0)) {
			keys = append(keys, reflect.New(v.Type().Key()).Elem())
			g.fill(keys[len(keys)-1], 0)
		}
		for _, key := range keys {
			element := reflect.New(v.Type().Elem()).Elem()
			if old := v.MapIndex(key); old.IsValid() {
				element.Set(old)
			}
			g.fill(element, depth-1)
			v.SetMapIndex(key, element)
		}
	case reflect.Struct:
		for f, field := range v.Fields() {
			if (f.IsExported() || f.Anonymous) && f.Tag == "" {
				g.fill(field, depth)
			}
		}
	case reflect.Interface:
		if kind := v.Elem().Kind(); kind == reflect.Map || kind == reflect.Slice {
			g.fill(v.Elem(), depth-1)
		} else if content := g.untyped(max(depth, 0)); content != nil {
			v.Set(reflect.ValueOf(content))
		}
	default:
	}
}

func (g generator) fillLeaf(variable any) bool {
	switch v := variable.(type) {
	case *int:
		*v = g.IntN(1000)
	case *uint8:
		*v = uint8(g.IntN(256))
	case *int16:
		*v = int16(g.IntN(1000))
	case *float32:
		*v = g.Float32()
	case *string:
		*v = fmt.Sprint(g.IntN(1000))
	case *bool:
		*v = g.IntN(2) == 0
	case *time.Time:
		*v = time.Unix(g.Int64N(1<<31), 0).In(time.FixedZone("", 1800*g.IntN(3)))
	case *netip.Addr:
		*v = netip.AddrFrom4([4]byte{192, 0, 2, byte(g.IntN(256))})
	case *json.RawMessage:
		*v = fmt.Appendf((*v)[:0], "[%d]", g.IntN(10))
	case *big.Int:
		v.SetInt64(g.Int64())
	case *unit:
		v.name = []*string{nil, meter, new("ft")}[g.IntN(3)]
	default:
		return false
	}
	return true
}
