package valuecodec

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
	"unicode"
)

// A jsonField is a field of a struct, or of a struct that it embeds, that encoding/json looks at.
type jsonField struct {
	reflect.StructField
	name  string // in JSON
	owner embedding
}

// An embedding is a struct whose fields go into one JSON object: the outermost struct, or one that it embeds.
type embedding struct {
	of       reflect.Type
	depth    int
	pointer  int  // numbers the innermost embedded pointer that leads to the struct; 0 means none
	repeated bool // several paths lead to the struct, so JSON may leave out its fields
}

// jsonFieldsOf lists the fields of a struct, the least deeply embedded first. It includes those that another field of
// the same name hides.
func jsonFieldsOf(t reflect.Type) (fields []jsonField) {
	structs := []embedding{{of: t}}
	for i := 0; i < len(structs); i++ {
		owner := structs[i]
		for f := range owner.of.Fields() {
			name := tagName(f)
			switch embedded := f.Anonymous && pointee(f.Type).Kind() == reflect.Struct; {
			case !isWritten(f):
			case !embedded || name != "":
				fields = append(fields, jsonField{f, cmp.Or(name, f.Name), owner})
			default:
				structs = withEmbedded(structs, owner, f.Type)
			}
		}
	}
	return fields
}

// withEmbedded adds a struct, or a pointer to one, that owner embeds.
func withEmbedded(structs []embedding, owner embedding, t reflect.Type) []embedding {
	inner := owner
	inner.of = pointee(t)
	inner.depth++
	if t.Kind() == reflect.Pointer {
		inner.pointer = len(structs)
	}
	if i := slices.IndexFunc(structs, func(e embedding) bool { return e.of == inner.of }); i >= 0 {
		structs[i].repeated = structs[i].repeated || structs[i].depth == inner.depth
		return structs
	}
	return append(structs, inner)
}

func tagName(f reflect.StructField) string {
	name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
	return name
}

// hasUnportableTag reports whether the field's place in JSON depends on the version of Go, or on GOEXPERIMENT.
func (f jsonField) hasUnportableTag() bool {
	isUnportable := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("!#$%&()*+-./:;<=>?@[]^_{|}~ ", r)
	}
	movesMembers := func(option string) bool { return option == "embed" || option == "inline" || option == "unknown" }
	options := strings.Split(f.Tag.Get("json"), ",")[1:]
	return strings.ContainsFunc(tagName(f.StructField), isUnportable) || slices.ContainsFunc(options, movesMembers)
}
