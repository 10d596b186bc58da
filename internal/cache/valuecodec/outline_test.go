package valuecodec

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"
)

type (
	pair  struct{ A, B int }
	Base  struct{ ID, Rev int }
	Left  struct{ Base }
	Right struct{ Base }
	Rival struct{ ID pair }
	Named struct {
		Key pair `json:"ID"`
	}
	chain struct {
		N    int
		Next *chain
	}
	nestedLists []nestedLists

	writesItself  struct{ A, B int }
	writesPointer struct{ A, B int }
	readsItself   struct{ A, B int }
	writesText    struct{ A, B int }
	zeroIsNotZero struct{ N int }
)

func (writesItself) MarshalJSON() ([]byte, error)   { return []byte(`{"A":1}`), nil }
func (*writesPointer) MarshalJSON() ([]byte, error) { return []byte(`{"A":1}`), nil }
func (*readsItself) UnmarshalJSON([]byte) error     { return nil }
func (writesText) MarshalText() ([]byte, error)     { return []byte("text"), nil }
func (*writesText) UnmarshalText([]byte) error      { return nil }
func (z zeroIsNotZero) IsZero() bool                { return z.N != 0 }

// absentIn returns the field of V that stored lacks. The default codec must accept stored.
func absentIn[V any](t *testing.T, stored string) string {
	t.Helper()
	if _, err := jsonDecoder(reflect.TypeFor[V]())([]byte(stored)); err != nil {
		t.Fatalf("%s: %v", stored, err)
	}
	return outlineOf(reflect.TypeFor[V]()).absentField([]byte(stored))
}

func TestAbsentFieldIsFound(t *testing.T) {
	type (
		holder struct {
			Orders []pair `json:"orders,omitempty"`
		}
		renamed struct {
			Total int `json:"sum,string"`
		}
		dash struct {
			Dash int `json:"-,"` //nolint:staticcheck // the tag under test
		}
		inPointer struct{ *Base }
		shadowing struct {
			Base
			ID pair
		}
		afterOthers struct {
			Any any
			Raw json.RawMessage
			At  time.Time
		}
		twoCases struct{ ID, Id int }
	)
	for name, test := range map[string]struct{ got, want string }{
		"struct":           {absentIn[pair](t, `{"A":1}`), "B"},
		"pointer":          {absentIn[**pair](t, `{}`), "A"},
		"byte-order mark":  {absentIn[pair](t, byteOrderMark+` { "A" : 1.0 } `), "B"},
		"later element":    {absentIn[[]*pair](t, `[{"A":1,"B":2},null,{"A":1}]`), "[].B"},
		"array":            {absentIn[[1][]pair](t, `[[{"B":2}]]`), "[][].A"},
		"map":              {absentIn[map[string]pair](t, `{"secret":{"A":1}}`), "[].B"},
		"optional list":    {absentIn[holder](t, `{"orders":[{"A":1}]}`), "Orders[].B"},
		"renamed":          {absentIn[renamed](t, `{"Total":"1"}`), "Total"},
		"named dash":       {absentIn[dash](t, `{}`), "Dash"},
		"embedded":         {absentIn[Left](t, `{"ID":1}`), "Rev"},
		"embedded pointer": {absentIn[inPointer](t, `{"ID":1}`), "Rev"},
		"shadowing":        {absentIn[shadowing](t, `{"ID":{"A":1},"Rev":1}`), "ID.B"},
		"recursive":        {absentIn[chain](t, `{"N":1,"Next":{"Next":null}}`), "Next.N"},
		"own methods":      {absentIn[afterOthers](t, `{"Any":{"At":[{}]},"Raw":["}\"At\""]}`), "At"},
		"in an unknown":    {absentIn[pair](t, `{"A":1,"Old":{"B":2}}`), "B"},
		"other case":       {absentIn[twoCases](t, `{"Id":1}`), "ID"},
	} {
		if test.got != test.want {
			t.Errorf("%s: got %q, want %q", name, test.got, test.want)
		}
	}
}

func TestFieldsThatMayBeAbsent(t *testing.T) {
	type (
		optional struct {
			Empty   int           `json:",omitempty"`
			Struct  pair          `json:"s,omitempty"`
			Zero    zeroIsNotZero `json:"z,omitzero"`
			Skipped int           `json:"-"`
			_       int
		}
		nullable struct {
			Pointer *pair
			Struct  pair
			List    []pair
		}
		inPointer struct{ *Left }
		twice     struct {
			Left
			Right
		}
		ambiguous struct {
			Base
			Rival
		}
		opaque struct {
			Any  any
			Raw  json.RawMessage
			Addr netip.Addr
		}
		accented struct{ Größe, Kind int } //nolint:asciicheck // the name under test
	)
	for name, got := range map[string]string{
		"optional":           absentIn[optional](t, `{}`),
		"null":               absentIn[nullable](t, `{"Pointer":null,"Struct":null,"List":null}`),
		"empty list":         absentIn[[]pair](t, `[]`),
		"nested lists":       absentIn[nestedLists](t, `[[],[[]]]`),
		"scalars":            absentIn[map[string][]int](t, `{"a":[1]}`),
		"string":             absentIn[string](t, `"{}"`),
		"embedded nil":       absentIn[inPointer](t, `{}`),
		"embedded twice":     absentIn[twice](t, `{}`),
		"ambiguous":          absentIn[ambiguous](t, `{"Rev":1}`),
		"opaque":             absentIn[opaque](t, `{"Any":{},"Raw":{},"Addr":"::1"}`),
		"MarshalJSON":        absentIn[[]writesItself](t, `[{"A":1}]`),
		"pointer receiver":   absentIn[[]writesPointer](t, `[{"A":1}]`),
		"promoted method":    absentIn[struct{ writesItself }](t, `{"A":1}`),
		"UnmarshalJSON":      absentIn[readsItself](t, `{}`),
		"text":               absentIn[[]writesText](t, `["text"]`),
		"foreign order":      absentIn[pair](t, "{\n\t\"B\": 2.0,\n\t\"Extra\": [{}],\n\t\"A\": 1\n}\n"),
		"foreign case":       absentIn[pair](t, `{"a":1,"b":2}`),
		"foreign escapes":    absentIn[accented](t, `{"gr\u00d6\u00dfe":1,"\u212aind":2}`),
		"foreign empty name": absentIn[pair](t, `{"":{},"A":1,"B":2}`),
	} {
		if got != "" {
			t.Errorf("%s: %s counts as absent", name, got)
		}
	}
}

func TestPathOfADeepValueIsShort(t *testing.T) {
	const depth = 5000
	got := absentIn[chain](t, strings.Repeat(`{"N":1,"Next":`, depth)+`{"Next":null}`+strings.Repeat("}", depth))
	if len(got) > 2*maxPathBytes || !strings.HasPrefix(got, "…") || !strings.HasSuffix(got, ".Next.N") {
		t.Errorf("got %q", got)
	}
}

// A typeMaker makes types whose fields often hide each other, and values of them.
type typeMaker struct {
	*rand.Rand
	structs []reflect.Type // made so far, to be embedded again
}

func pick[T any](m *typeMaker, from ...T) T { return from[m.IntN(len(from))] }

func (m *typeMaker) anyType(depth int) reflect.Type {
	if depth == 0 || m.IntN(3) == 0 {
		return reflect.TypeOf(pick[any](m, 0, "", []byte{}, []any{}, time.Time{}, pair{}, chain{}, Named{},
			writesItself{}, writesPointer{}, writesText{}, zeroIsNotZero{}))
	}
	inner := m.structType(depth - 1)
	return pick(m, inner, reflect.PointerTo(inner), reflect.SliceOf(inner), reflect.ArrayOf(1, inner),
		reflect.MapOf(reflect.TypeFor[string](), inner))
}

func (m *typeMaker) structType(depth int) reflect.Type {
	if len(m.structs) > 0 && m.IntN(4) == 0 {
		return pick(m, m.structs...)
	}
	var fields []reflect.StructField
	names := []string{"A", "B", "ID", "Id", "Rev"}
	for _, i := range m.Perm(len(names))[:m.IntN(4)] {
		f := reflect.StructField{Name: names[i], Type: m.anyType(depth)}
		if depth > 0 && m.IntN(2) == 0 {
			inner := m.structType(depth - 1)
			f.Type = pick(m, inner, reflect.PointerTo(inner))
			f.Anonymous = true
		}
		if m.IntN(3) == 0 {
			name := pick(m, "", "", "", "A", "a", "ID", "-", "a<b", "€", "it's")
			option := pick(m, "", "", "", ",", ",omitempty", ",omitzero", ",string", ",embed", ",inline", ", omitempty")
			f.Tag = reflect.StructTag(fmt.Sprintf("json:%q", name+option))
		}
		fields = append(fields, f)
	}
	t := reflect.StructOf(fields)
	m.structs = append(m.structs, t)
	return t
}

// fill sets some parts of a zero value.
func (m *typeMaker) fill(v reflect.Value) {
	if !v.CanSet() || m.IntN(4) == 0 {
		return
	}
	switch t := v.Type(); t.Kind() {
	case reflect.Int:
		v.SetInt(1)
	case reflect.String:
		v.SetString(`"}],:\`)
	case reflect.Pointer:
		v.Set(reflect.New(t.Elem()))
		m.fill(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(t, 2, 2))
		m.fill(v.Index(1))
	case reflect.Array:
		m.fill(v.Index(0))
	case reflect.Map:
		element := reflect.New(t.Elem()).Elem()
		m.fill(element)
		v.Set(reflect.MakeMap(t))
		v.SetMapIndex(reflect.ValueOf("A"), element)
	case reflect.Struct:
		for _, part := range v.Fields() {
			m.fill(part)
		}
	}
}

func TestMarshalledValueLacksNoField(t *testing.T) {
	const types, values = 3000, 6
	var marshalled, demanding int
	for seed := range uint64(types) {
		m := &typeMaker{Rand: rand.New(rand.NewPCG(seed, 0))}
		of := m.structType(3)
		o := make(outlines).of(of)
		if o.absentField([]byte("{}")) != "" {
			demanding++
		}
		for range values {
			value := reflect.New(of)
			m.fill(value.Elem())
			data, err := json.Marshal(pick(m, value, value.Elem()).Interface())
			if err != nil {
				continue
			}
			marshalled++
			if field := o.absentField(data); field != "" {
				t.Fatalf("seed %d: %s counts as absent\ntype %v\nJSON %s", seed, field, of, data)
			}
		}
	}
	if marshalled < types*values/2 || demanding < types/3 {
		t.Errorf("only %d values were marshalled, and only %d types require a field", marshalled, demanding)
	}
}
