package valuecodec

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
)

// A jsonField is a field of a struct, or of a struct that it embeds, that encoding/json looks at.
type jsonField struct {
	reflect.StructField
	name string // in JSON
}

// jsonFieldsOf lists the fields of a struct, the least deeply embedded first. It includes those that another field of
// the same name hides.
func jsonFieldsOf(t reflect.Type) (fields []jsonField) {
	structs := []reflect.Type{t}
	for i := 0; i < len(structs); i++ {
		for f := range structs[i].Fields() {
			tag := f.Tag.Get("json")
			name, _, _ := strings.Cut(tag, ",")
			switch embedded := f.Anonymous && pointee(f.Type).Kind() == reflect.Struct; {
			case tag == "-", !f.IsExported() && !embedded:
			case !embedded || name != "":
				fields = append(fields, jsonField{f, cmp.Or(name, f.Name)})
			case !slices.Contains(structs, pointee(f.Type)):
				structs = append(structs, pointee(f.Type))
			}
		}
	}
	return fields
}
