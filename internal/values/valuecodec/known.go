package valuecodec

import (
	"reflect"
	"runtime"
	"sync"
	"weak"
)

// Update must know whether a codec is the library's JSON, because it then knows what the codec loses. A nearcache.Codec
// is only two functions. It cannot gain a field, because programs write literals without field names, and replace
// single functions. So the library registers the functions that it makes, and New recognizes them by their identity.

// An Unwrap returns the JSON in the output of a codec, for example by decompressing it. The codec's Decode must
// also accept that JSON.
type Unwrap func(encoded []byte) ([]byte, error)

// PlainJSON is the Unwrap of a codec whose output is JSON.
func PlainJSON(encoded []byte) ([]byte, error) { return encoded, nil }

var jsonFunctions sync.Map // the address of a closure, as a uintptr, to *jsonFunction

type jsonFunction struct {
	closure weak.Pointer[byte] // another closure may get the same address before the cleanup has run
	unwrap  Unwrap
}

// RegisterJSON records that two functions store values as [JSON] does, until they are garbage collected. Each must
// capture a variable, so that it is allocated on the heap. unwrap must not refer to either.
func RegisterJSON(encode, decode any, unwrap Unwrap) {
	for _, function := range []any{encode, decode} {
		closure, address := closureOf(function)
		entry := &jsonFunction{closure: weak.Make(closure), unwrap: unwrap}
		jsonFunctions.Store(address, entry)
		runtime.AddCleanup(closure, func(entry *jsonFunction) { jsonFunctions.CompareAndDelete(address, entry) }, entry)
	}
}

// UnwrapOf returns the Unwrap of a codec if both its functions are registered, and otherwise nil.
func UnwrapOf(encode, decode any) Unwrap {
	if registered(encode) == nil {
		return nil
	}
	return registered(decode)
}

func registered(function any) Unwrap {
	closure, address := closureOf(function)
	found, _ := jsonFunctions.Load(address)
	if entry, ok := found.(*jsonFunction); ok && entry.closure.Value() == closure {
		return entry.unwrap
	}
	return nil
}

// closureOf returns the identity of a function value. It relies on a func variable being one pointer to its closure.
// Package reflect gives only the address of the code, which closures share. If that stops working, Update treats the
// codec like the user's own.
func closureOf(function any) (closure *byte, address uintptr) {
	variable := addressOf(reflect.ValueOf(function))
	closure = *(**byte)(variable.UnsafePointer())
	return closure, reflect.ValueOf(closure).Pointer()
}
