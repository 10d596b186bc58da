package valuecodec

import (
	"net/url"
	"reflect"
	"strings"
)

// A deepVersion is like the result of VersionOf, but it also sees inside protobuf oneofs and types with their own JSON
// methods. Only values that a loader can restore depend on it, so a later release may change it.
type deepVersion struct {
	hash      string
	hasFields bool
}

var deepVersionOf = memoized(func(t reflect.Type) (v deepVersion) {
	parts := make(typeForms)
	v.hash, _ = hashForm(parts.of(t, deeply), true)
	for part, form := range parts {
		v.hasFields = v.hasFields || part.Kind() == reflect.Struct && len(form.parts) > 0
	}
	return v
})

// showsParts reports whether a deep version describes a type with its own methods by its parts.
func showsParts(t reflect.Type) bool {
	if isContainer(t) {
		return !isBytes(t)
	}
	return t != reflect.TypeFor[url.URL]() && (isWrapper(t) || hasField(t, reflect.StructField.IsExported))
}

// isWrapper reports whether a type is a generic struct with its own methods, as an Option[T] is. Its private fields
// hold the data.
func isWrapper(t reflect.Type) bool {
	return t.Kind() == reflect.Struct && strings.HasSuffix(t.Name(), "]") && isOpaque(t)
}

// holdsTypeArgument reports whether a field of a wrapper holds its type argument, which the methods leave to JSON.
func holdsTypeArgument(wrapper reflect.Type, f reflect.StructField) bool {
	inner := elementOf(f.Type)
	return strings.Contains(wrapper.Name(), inner.PkgPath()+"."+inner.Name())
}

// oneofMembers returns the types that the oneofs of a generated message can hold. It leaves out protobuf's own types,
// such as Struct, which never change. It relies on a field of protoimpl.MessageInfo that all generated code sets.
func oneofMembers(t reflect.Type) (members []reflect.Type) {
	if !hasField(t, isOneof) || strings.HasPrefix(t.PkgPath(), "google.golang.org/protobuf/") {
		return nil
	}
	defer func() { _ = recover() }() // another generator has made the message
	message := reflect.New(t).MethodByName("ProtoReflect").Call(nil)[0]
	info := message.MethodByName("Type").Call(nil)[0].Elem().Elem()
	for _, wrapper := range info.FieldByName("OneofWrappers").Interface().([]any) {
		members = append(members, reflect.TypeOf(wrapper))
	}
	return members
}

func isOneof(f reflect.StructField) bool { return f.Tag.Get("protobuf_oneof") != "" }
