package telemetry

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"go.opentelemetry.io/otel/attribute"
)

// Keys, topics and names may be any bytes, but OTLP encodes only UTF-8. One invalid string makes the exporter drop its whole
// batch, with the spans of other libraries. So all text reaches OpenTelemetry through the two functions in this file.

// validText escapes each byte that is not UTF-8 as \xNN. Replacing such bytes with U+FFFD would merge different binary
// names into one series.
func validText(text string) string {
	if utf8.ValidString(text) {
		return text
	}
	var valid strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		if r == utf8.RuneError && size == 1 {
			fmt.Fprintf(&valid, `\x%02x`, text[0])
		} else {
			valid.WriteString(text[:size])
		}
		text = text[size:]
	}
	return valid.String()
}

// validAttributes joins lists of attributes, and applies validText to their values.
func validAttributes(lists ...[]attribute.KeyValue) []attribute.KeyValue {
	attributes := slices.Concat(lists...)
	for i, a := range attributes {
		if a.Value.Type() == attribute.STRING {
			attributes[i] = a.Key.String(validText(a.Value.AsString()))
		}
	}
	return attributes
}
