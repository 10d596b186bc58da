package valuecodec

import (
	"crypto/sha256"
	"encoding"
	"encoding/base64"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
)

// VersionOf derives a version from the exported fields of V.
func VersionOf[V any]() string {
	t := reflect.TypeFor[V]()
	if known, ok := typeVersions.Load(t); ok {
		return known.(string)
	}
	sum := sha256.Sum256([]byte(formOfType(t, nil)))
	version := base64.RawURLEncoding.EncodeToString(sum[:9])
	typeVersions.Store(t, version)
	return version
}

var typeVersions sync.Map // reflect.Type to string

// formOfType describes a type by what a codec can see of it. The types that it is a part of are in within. One of them is named by its place there, so
// that the description ends. Redis holds versions that were made of it, so it must stay as it is.
func formOfType(t reflect.Type, within []reflect.Type) string {
	if i := slices.Index(within, t); i >= 0 {
		return fmt.Sprint("^", i)
	}
	within = append(slices.Clip(within), t)
	if t.PkgPath() != "" && writesItself(t) {
		return t.String()
	}
	switch t.Kind() {
	case reflect.Pointer: // codecs write what it points to
		return formOfType(t.Elem(), within)
	case reflect.Slice:
		return "[]" + formOfType(t.Elem(), within)
	case reflect.Array:
		return fmt.Sprintf("[%d]%s", t.Len(), formOfType(t.Elem(), within))
	case reflect.Map:
		return "map[" + formOfType(t.Key(), within) + "]" + formOfType(t.Elem(), within)
	case reflect.Struct:
		var form strings.Builder
		for field := range t.Fields() {
			if field.IsExported() || field.Anonymous {
				fmt.Fprintf(&form, "%s %q %s;", field.Name, field.Tag, formOfType(field.Type, within))
			}
		}
		return "{" + form.String() + "}"
	}
	return t.Kind().String()
}

// writesItself reports whether a type has methods for its form, such as time.Time: then its fields say nothing.
func writesItself(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	return p.Implements(jsonMarshaler) || p.Implements(textMarshaler) || p.Implements(reflect.TypeFor[encoding.BinaryMarshaler]())
}
