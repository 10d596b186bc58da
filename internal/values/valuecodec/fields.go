package valuecodec

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
)

// A jsonField is a field of a struct, or of a struct that it embeds, that encoding/json looks at. Its Index leads there
// from the outermost struct.
type jsonField struct {
	reflect.StructField
	name string // in JSON
}

// jsonFieldsOf lists the fields of a struct, the least deeply embedded first. It includes those that another field of
// the same name hides.
func jsonFieldsOf(t reflect.Type) (fields []jsonField) {
	structs := []reflect.StructField{{Type: t}} // all structs whose fields go into one JSON object
	for i := 0; i < len(structs); i++ {
		for f := range pointee(structs[i].Type).Fields() {
			f.Index = slices.Concat(structs[i].Index, f.Index)
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			isFurtherOut := func(s reflect.StructField) bool {
				return pointee(s.Type) == pointee(f.Type) && len(s.Index) < len(f.Index)
			}
			switch embedded := f.Anonymous && pointee(f.Type).Kind() == reflect.Struct; {
			case !isWritten(f):
			case !embedded || name != "":
				fields = append(fields, jsonField{f, cmp.Or(name, f.Name)})
			case !slices.ContainsFunc(structs, isFurtherOut):
				structs = append(structs, f)
			}
		}
	}
	return fields
}

// hiddenByName returns the needed fields that JSON leaves out, because an earlier field has the same name. That field
// is less deeply embedded than a shadowed field, and as deeply as a clashing one.
func hiddenByName(t reflect.Type) (shadowed, clashing []reflect.StructField) {
	depths := make(map[string]int)
	for _, f := range jsonFieldsOf(t) {
		switch depth, taken := depths[f.name]; {
		case !taken:
			depths[f.name] = len(f.Index)
		case !isNeeded(t, f.StructField):
		case depth < len(f.Index):
			shadowed = append(shadowed, f.StructField)
		default:
			clashing = append(clashing, f.StructField)
		}
	}
	return shadowed, clashing
}
