package valuecodec

import (
	"reflect"
	"slices"
	"strings"

	"github.com/go-nearcache/nearcache/internal/heapsize"
	"github.com/go-nearcache/nearcache/internal/stdjson"
)

// A columnSearch finds the database columns that a model hides from JSON, with the tag json:"-" or a marshal method.
// Models do that for their HTTP responses, but the default codec then drops the column too.
type columnSearch struct {
	report    func(field, why string)
	left      int                     // how many more parts may be visited
	enclosing map[reflect.Type]string // the paths of the structs around the current part
}

// findDroppedColumns reports the hidden columns that hold data in given, and none in its decoded form, returned.
func findDroppedColumns(given, returned reflect.Value, report func(field, why string)) {
	search := columnSearch{report: report, left: maxCompared, enclosing: make(map[reflect.Type]string)}
	search.visit(given.Type().String(), given, returned)
}

func (s *columnSearch) visit(path string, a, b reflect.Value) {
	s.left--
	if s.left < 0 || !a.IsValid() || !b.IsValid() || a.Type() != b.Type() {
		return
	}
	if isContainer(a.Type()) && isBasic(a.Type().Elem()) {
		return
	}
	switch a.Kind() {
	case reflect.Pointer, reflect.Interface:
		s.visit(path, a.Elem(), b.Elem())
	case reflect.Slice, reflect.Array:
		for i := 0; i < min(a.Len(), b.Len()) && s.left > 0; i++ {
			s.visit(path+"[]", a.Index(i), b.Index(i))
		}
	case reflect.Map:
		for entries := a.MapRange(); entries.Next() && s.left > 0; {
			s.visit(path+"[…]", entries.Value(), b.MapIndex(entries.Key()))
		}
	case reflect.Struct:
		s.visitStruct(path, a, b)
	default:
	}
}

func (s *columnSearch) visitStruct(path string, a, b reflect.Value) {
	t := a.Type()
	hasMethod, hasLock := stdjson.EncodesItself(t), heapsize.Guarded(t)
	if hasMethod && (hasLock || isScalar(t)) {
		return // the method may take the lock, and the fields of a scalar are no columns
	}
	if outer, ok := s.enclosing[t]; ok {
		path = outer // a field of a tree has one name at every depth
	} else {
		s.enclosing[t] = path
		defer delete(s.enclosing, t)
	}
	for f, given := range a.Fields() {
		name, returned := path+"."+f.Name, b.FieldByIndex(f.Index)
		mayBeHidden := hasMethod || !isWritten(f)
		dropped := mayBeHidden && looksLikeColumn(f, hasLock) && returned.IsZero() && !isEmpty(given)
		switch {
		case dropped && isWritten(f):
			s.report(name, "the JSON methods of its struct leave it out")
		case dropped:
			s.report(name, `it has the tag json:"-"`)
		case isWritten(f):
			s.visit(name, given, returned)
		}
	}
}

// storageTags are the struct tags with which database libraries and protobuf name a field, or exclude it with "-".
var storageTags = []string{"db", "gorm", "bun", "xorm", "pg", "sql", "boil", "bson", "protobuf"}

// looksLikeColumn reports whether the loss of a field deserves a warning. It is narrower than mayBeColumn, which
// protects the database from Update. hasLock says that the field's struct has a lock.
func looksLikeColumn(f reflect.StructField, hasLock bool) bool {
	names := func(key string) bool { return f.Tag.Get(key) != "" && f.Tag.Get(key) != "-" }
	excludes := func(key string) bool { return f.Tag.Get(key) == "-" }
	hasOwnLock := f.Type.Kind() == reflect.Struct && heapsize.Guarded(f.Type)
	switch {
	case !mayBeColumn(f), hasOwnLock:
		return false
	case slices.ContainsFunc(storageTags, names):
		return true
	case hasLock:
		return false // another goroutine may be writing the field, so it must not be read
	}
	isProtobufState := strings.HasPrefix(f.Name, "XXX_")
	return !slices.ContainsFunc(storageTags, excludes) && !isProtobufState && !isHandle(pointee(f.Type))
}

// mayBeColumn reports whether a field is exported, can hold data, and has no tag that excludes it from the database.
func mayBeColumn(f reflect.StructField) bool {
	gormIgnores := f.Tag.Get("gorm") == "-" || f.Tag.Get("gorm") == "-:all"
	return f.IsExported() && holdsData(f) && f.Tag.Get("db") != "-" && !gormIgnores && f.Tag.Get("bun") != "-"
}

// isHandle reports whether a database driver has no way to fill a type, as with a context or a logger.
func isHandle(t reflect.Type) bool {
	if t.Kind() == reflect.Interface {
		return t.NumMethod() > 0
	}
	decodes := hasMethods[interface{ Scan(src any) error }](t) || stdjson.DecodesItself(t)
	return t.Kind() == reflect.Struct && !decodes &&
		!slices.ContainsFunc(reflect.VisibleFields(t), reflect.StructField.IsExported)
}

func isBasic(t reflect.Type) bool { return t.Kind() <= reflect.Float64 || t.Kind() == reflect.String }

func isEmpty(v reflect.Value) bool { return v.IsZero() || isContainer(v.Type()) && v.Len() == 0 }
