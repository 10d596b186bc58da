//go:build !go1.27 && goexperiment.jsonv2

// This is v2.go for Go 1.26 with GOEXPERIMENT=jsonv2. It is a separate file, because go vet in Go 1.27 requires the tag
// go1.27 on v2.go.

package stdjson

import (
	"encoding"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"reflect"
)

// V2 reports whether encoding/json is built on encoding/json/v2.
const V2 = true

var (
	v2MarshalJSON   = Methods{reflect.TypeFor[json.MarshalerTo]()}
	v2MarshalText   = Methods{reflect.TypeFor[encoding.TextAppender]()}
	v2UnmarshalJSON = Methods{reflect.TypeFor[json.UnmarshalerFrom]()}
)

// v2Errors are the errors of encoding/json/v2 that show map keys and values.
var v2Errors = []reflect.Type{reflect.TypeFor[*json.SemanticError](), reflect.TypeFor[*jsontext.SyntacticError]()}
