package valuecodec

import (
	"fmt"
	"reflect"
	"strings"
)

// mostNamed limits the fields that one error names.
const mostNamed = 8

// CheckLossless returns an error for a type with a field that the default codec would drop, or could not decode.
// accepting is the Go expression of the Codec that accepts the loss, with a %v for the type.
func CheckLossless(t reflect.Type, accepting string) error {
	switch gaps := coverageOf(t); {
	case gaps.message != "":
		return fmt.Errorf("JSON cannot carry %s, which is a protobuf oneof or an opaque message: "+
			"use a struct of your own, or set a Codec that calls proto.Marshal", gaps.message)
	case gaps.mistagged != "":
		return fmt.Errorf(`%s has the tag nearcache:"-", but JSON would still write it: add json:"-"`,
			gaps.mistagged)
	case len(gaps.lost) > 0:
		return fmt.Errorf("JSON loses %s: use a struct of your own with the fields that readers need, "+
			`or tag each field that no reader needs json:"-" nearcache:"-", `+
			"or accept the loss with Codec: %s", listOf(gaps.lost), fmt.Sprintf(accepting, t))
	}
	return nil
}

func listOf(fields []string) string {
	if len(fields) <= mostNamed {
		return strings.Join(fields, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(fields[:mostNamed], ", "), len(fields)-mostNamed)
}
