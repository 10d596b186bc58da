package valuecodec

import (
	"bufio"
	"crypto/sha256"
	"encoding"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"sync"

	"github.com/go-nearcache/nearcache/internal/values/readonly"
)

// VersionOf derives a version from the exported fields of a type. It is the hash of a description of the type.
// Redis holds such versions, so the description of a type must not change, not even with the version of Go.
func VersionOf(t reflect.Type) string {
	if known, ok := typeVersions.Load(t); ok {
		return known.(string)
	}
	version, parts := hashType(t, asGo126)
	if slices.ContainsFunc(parts, changedInGo127) {
		other, _ := hashType(t, asGo127)
		go127Versions.Store(version, other)
	}
	typeVersions.Store(t, version)
	return version
}

// hashType returns the hash of a type's description, and all types that the description includes.
func hashType(t reflect.Type, s spelling) (version string, parts []reflect.Type) {
	forms := make(typeForms)
	version, complete := hashForm(forms.of(t, s), false)
	if !complete {
		version, _ = hashForm(make(typeForms).of(t, s), true)
	}
	return version, slices.Collect(maps.Keys(forms))
}

const typeVersionLength = 12

var typeVersions sync.Map // reflect.Type to string

// A typeForm describes what a codec can see of a type. The description is text[0], parts[0], text[1], and so on, and
// ends with the last text.
type typeForm struct {
	text  []string
	parts []*typeForm

	reference string // written instead of the description when the type recurs, which ends the recursion
}

// typeForms holds the descriptions that VersionOf hashes, for a type and all types within it.
type typeForms map[reflect.Type]*typeForm

func (known typeForms) of(t reflect.Type, s spelling) *typeForm {
	if f := known[t]; f != nil {
		return f
	}
	f := &typeForm{text: []string{""}}
	known[t] = f
	add := func(before string, part reflect.Type, after string) {
		f.text[len(f.text)-1] += before
		f.parts, f.text = append(f.parts, known.of(part, s)), append(f.text, after)
	}
	switch kind := t.Kind(); {
	case t.PkgPath() != "" && isOpaque(t) && (s != deeply || !showsParts(t)):
		f.text[0] = s.name(t)
	case kind == reflect.Pointer: // a pointer is encoded like its target
		add("", t.Elem(), "")
	case kind == reflect.Slice:
		add("[]", t.Elem(), "")
	case kind == reflect.Array:
		add(fmt.Sprintf("[%d]", t.Len()), t.Elem(), "")
	case kind == reflect.Map:
		add("map[", t.Key(), "]")
		add("", t.Elem(), "")
	case kind == reflect.Struct:
		f.text[0] = "{"
		for field := range t.Fields() {
			visible := field.IsExported() || field.Anonymous || readonly.IsHiddenField(field) || s == deeply && isWrapper(t)
			if visible && s.hasField(t, field.Name) {
				add(fmt.Sprintf("%s %q ", field.Name, field.Tag), field.Type, ";")
			}
		}
		if s == deeply {
			for _, member := range oneofMembers(t) {
				add("oneof ", member, ";")
			}
		}
		f.text[len(f.text)-1] += "}"
	default:
		f.text[0] = kind.String()
	}
	return f
}

// isOpaque reports whether a type is described by its name alone, because its methods decide its encoding, as for
// time.Time.
//
// A marshal method alone does not make a type opaque. JSON never calls MarshalBinary, and it decodes by fields unless
// the type has the matching unmarshal method. Methods that only Go 1.27 calls do not count, or the version would depend
// on the compiler.
func isOpaque(t reflect.Type) bool {
	encodes := hasMethods[json.Marshaler](t) || hasMethods[encoding.TextMarshaler](t)
	decodes := hasMethods[json.Unmarshaler](t) || hasMethods[encoding.TextUnmarshaler](t)
	if encodes && decodes {
		return true
	}
	if !encodes && !hasMethods[encoding.BinaryMarshaler](t) {
		return false
	}
	switch t.Kind() {
	case reflect.Struct: // url.URL is opaque, because its fields change with the version of Go
		return t == reflect.TypeFor[url.URL]() || !slices.ContainsFunc(reflect.VisibleFields(t), reflect.StructField.IsExported)
	case reflect.Slice, reflect.Array:
		return t.Elem().Kind() == reflect.Uint8
	}
	return t.Kind() != reflect.Map
}

// hasMethods reports whether a pointer to t implements the interface I.
func hasMethods[I any](t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[I]())
}

// maxFormVisits limits the full description, which repeats a type wherever it occurs, and grows exponentially for types
// that refer to each other. Do not change the limit: it decides which description, and so which version, a type has.
const maxFormVisits = 1 << 22

// hashForm returns the hash of a type's description. With once, it describes each type once and then refers to it,
// which takes linear time. Without once, it gives up after maxFormVisits.
func hashForm(root *typeForm, once bool) (version string, complete bool) {
	hash := sha256.New()
	w := formWriter{out: bufio.NewWriter(hash), once: once}
	if !w.write(root, 0) {
		return "", false
	}
	_ = w.out.Flush() // writing to a hash never fails
	return base64.RawURLEncoding.EncodeToString(hash.Sum(nil))[:typeVersionLength], true
}

type formWriter struct {
	out    *bufio.Writer
	once   bool
	visits int
	depths []string // by nesting depth: the text, such as "^2", that stands for the enclosing type if it recurs
}

func (w *formWriter) write(f *typeForm, depth int) (complete bool) {
	if w.visits++; w.visits > maxFormVisits && !w.once {
		return false
	}
	if f.reference != "" {
		_, _ = w.out.WriteString(f.reference)
		return true
	}
	if depth == len(w.depths) {
		w.depths = append(w.depths, "^"+strconv.Itoa(depth))
	}
	f.reference = w.depths[depth]
	if w.once {
		f.reference = "#" + strconv.Itoa(w.visits)
	}
	for i, text := range f.text {
		if _, _ = w.out.WriteString(text); i < len(f.parts) && !w.write(f.parts[i], depth+1) {
			return false
		}
	}
	if !w.once || len(f.parts) == 0 {
		f.reference = ""
	}
	return true
}
