package valuecodec

import (
	"bytes"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/go-nearcache/nearcache/internal/stdjson"
)

// An outline lists the members that json.Marshal writes for every value of a type. It leaves out a member that is in
// doubt. A nil outline requires nothing.
type outline struct {
	element *outline // of a slice, an array or a map

	members []member       // of a struct
	indexes map[string]int // into members, by the name in JSON and by its folded form
}

type member struct {
	goName   string
	required bool
	value    *outline

	// group is a bit that the fields behind one embedded pointer share, because JSON lacks them all while it is nil.
	// It is 0 if the member is in doubt.
	group uint64
}

const outermostGroup = 1 // the fields that are behind no embedded pointer

var outlineByType sync.Map // reflect.Type to *outline

func outlineOf(t reflect.Type) *outline {
	if known, ok := outlineByType.Load(t); ok {
		return known.(*outline)
	}
	o := make(outlines).of(t)
	outlineByType.Store(t, o)
	return o
}

// outlines holds the outline of a type and of all its parts.
type outlines map[reflect.Type]*outline

func (known outlines) of(t reflect.Type) *outline {
	t = pointee(t)
	if o := known[t]; o != nil {
		return o
	}
	hasParts := isContainer(t) || t.Kind() == reflect.Struct
	if !hasParts || stdjson.EncodesItself(t) || stdjson.DecodesItself(t) {
		return nil
	}
	o := new(outline)
	known[t] = o
	if isContainer(t) {
		o.element = known.of(t.Elem())
	} else if fields := jsonFieldsOf(t); !slices.ContainsFunc(fields, jsonField.hasUnportableTag) {
		known.addMembers(o, fields)
	}
	return o
}

func (known outlines) addMembers(o *outline, fields []jsonField) {
	o.indexes = make(map[string]int)
	var first []jsonField // the first field of each member's name
	for _, f := range fields {
		i, taken := o.indexes[f.name]
		switch {
		case !taken:
			o.indexes[f.name] = len(o.members)
			o.members = append(o.members, known.memberOf(f))
			first = append(first, f)
		case first[i].owner.depth == f.owner.depth: // JSON writes one of the two fields, or neither
			o.members[i] = member{}
		}
	}
	for i, f := range first {
		if _, taken := o.indexes[folded(f.name)]; !taken {
			o.indexes[folded(f.name)] = i
		}
	}
}

func (known outlines) memberOf(f jsonField) member {
	if f.owner.repeated {
		return member{}
	}
	return member{
		goName:   f.Name,
		required: !isOptional(f.StructField),
		value:    known.of(f.Type),
		group:    outermostGroup << f.owner.pointer,
	}
}

// folded returns the same text for names that differ only in case.
func folded(name string) string { return strings.ToLower(strings.ToUpper(name)) }

// index finds a member by its exact name, or else regardless of case.
func (o *outline) index(name string) (i int, ok bool) {
	if i, ok = o.indexes[name]; !ok {
		i, ok = o.indexes[folded(name)]
	}
	return i, ok
}

// maxPathBytes limits the path of a field, which in a recursive type is as deep as the value.
const maxPathBytes = 200

// absentField returns the path of a field that valid JSON lacks, such as Orders[].Total, or "". The path has only the
// names of Go fields.
func (o *outline) absentField(data []byte) string {
	if o == nil {
		return ""
	}
	r := jsonReader{data: bytes.TrimPrefix(data, []byte(byteOrderMark))}
	return strings.TrimPrefix(o.absentInValue(&r, r.token()), ".")
}

// absentInValue reads the value that begins with token. Like the functions that it calls, it stops at the first absent
// field.
func (o *outline) absentInValue(r *jsonReader, token string) (path string) {
	switch {
	case token != "[" && token != "{":
	case o != nil && o.element != nil:
		return o.element.absentInElements(r, token == "{")
	case o != nil && o.members != nil && token == "{":
		return o.absentInObject(r)
	default:
		r.skipMembers()
	}
	return ""
}

// absentInElements reads the rest of a list or a map, whose elements have the outline o.
func (o *outline) absentInElements(r *jsonReader, named bool) (path string) {
	for token := r.token(); token != "]" && token != "}"; token = r.token() {
		if named {
			token = r.token()
		}
		if path = o.absentInValue(r, token); path != "" {
			return within("[]", path)
		}
	}
	return ""
}

// absentInObject reads the rest of a struct.
func (o *outline) absentInObject(r *jsonReader) (path string) {
	found := make([]bool, len(o.members))
	groups := uint64(outermostGroup)
	for token := r.token(); token != "}"; token = r.token() {
		var m member
		if i, ok := o.index(unquote(token)); ok {
			m = o.members[i]
			found[i] = true
			groups |= m.group
		}
		if path = m.value.absentInValue(r, r.token()); path != "" {
			return within("."+m.goName, path)
		}
	}
	for i, m := range o.members {
		if m.required && !found[i] && m.group&groups != 0 {
			return "." + m.goName
		}
	}
	return ""
}

// within puts a step before a path. A path that is too long keeps its end.
func within(step, path string) string {
	switch {
	case strings.HasPrefix(path, "…"):
		return path
	case len(path) > maxPathBytes:
		return "…" + path
	}
	return step + path
}
