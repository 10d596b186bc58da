//go:build !goexperiment.jsonv2

package stdjson

import "reflect"

// V2 reports whether encoding/json is built on encoding/json/v2.
const V2 = false

var v2MarshalJSON, v2MarshalText, v2UnmarshalJSON Methods

var v2Errors []reflect.Type
