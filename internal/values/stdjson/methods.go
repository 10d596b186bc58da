// Package stdjson hides what differs between the implementations of encoding/json: the methods that they call, the
// text that they write, and the data in their errors.
//
// Go 1.27 builds encoding/json on encoding/json/v2. GOEXPERIMENT can select the other implementation in either
// version, so the build tags name the experiment.
package stdjson

import (
	"encoding"
	"encoding/json"
	"reflect"
	"slices"
)

// Methods is a list of the interfaces that encoding/json calls for one purpose, such as MarshalJSON and its v2
// equivalent.
type Methods []reflect.Type

// The methods that this build's encoding/json calls. It prefers the JSON methods to the text methods.
var (
	MarshalJSON   = append(Methods{reflect.TypeFor[json.Marshaler]()}, v2MarshalJSON...)
	MarshalText   = append(Methods{reflect.TypeFor[encoding.TextMarshaler]()}, v2MarshalText...)
	UnmarshalJSON = append(Methods{reflect.TypeFor[json.Unmarshaler]()}, v2UnmarshalJSON...)
	UnmarshalText = Methods{reflect.TypeFor[encoding.TextUnmarshaler]()}
)

// In reports whether the method set of t has one of the methods.
// json.Number never counts: its methods in Go 1.27 only do what Go 1.26 does without them.
func (m Methods) In(t reflect.Type) bool {
	isNumber := t == reflect.TypeFor[json.Number]() || t == reflect.TypeFor[*json.Number]()
	return !isNumber && slices.ContainsFunc(m, t.Implements)
}

// EncodesItself reports whether t or its pointer has a marshal method that encoding/json calls.
func EncodesItself(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	return MarshalJSON.In(p) || MarshalText.In(p)
}

// DecodesItself reports whether t or its pointer has an unmarshal method that encoding/json calls.
func DecodesItself(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	return UnmarshalJSON.In(p) || UnmarshalText.In(p)
}
