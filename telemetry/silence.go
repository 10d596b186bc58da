package telemetry

import (
	"math/rand/v2"
	"reflect"
	"sync/atomic"

	"go.opentelemetry.io/otel/trace"
)

// silence remembers that the program has no tracing SDK, so that operations can skip starting spans. Even a no-op span
// costs three allocations and half a microsecond, which is a tenth of a miss that shares its round trip with many
// others.
//
// Spans are started again once the program sets another global TracerProvider. Also, one operation in retrySilence
// starts a span anyway. That detects tracing that begins without a new provider, such as an agent that attaches to the
// process.
type silence struct {
	under atomic.Pointer[trace.TracerProvider] // the global provider when no SDK was found; nil if spans are needed
}

const retrySilence = 64

// holds reports whether a new operation can skip its span, because no SDK was found under the current global provider.
func (s *silence) holds(provider trace.TracerProvider) bool {
	under := s.under.Load()
	return under != nil && *under == provider && rand.Uint32N(retrySilence) != 0
}

// learn infers from a newly started span whether an SDK is installed. provider is the global provider from before the
// span started. Every SDK gives its spans valid IDs, even unsampled spans. So a span without valid IDs means that there
// is no SDK.
func (s *silence) learn(provider trace.TracerProvider, span trace.Span) {
	switch silent, under := !span.SpanContext().IsValid(), s.under.Load(); {
	case !silent && under != nil:
		s.under.Store(nil)
	case silent && (under == nil || *under != provider) && reflect.TypeOf(provider).Comparable():
		s.under.Store(new(provider)) // &provider would allocate in every call
	}
}

// isPlaceholder reports whether a provider comes from the OpenTelemetry API instead of an SDK: a no-op provider, or the
// default global provider. It checks the package path, because the API does not export the default provider's type.
func isPlaceholder(provider trace.TracerProvider) bool {
	kind := reflect.TypeOf(provider)
	if kind.Kind() == reflect.Pointer {
		kind = kind.Elem()
	}
	const api = "go.opentelemetry.io/otel/"
	switch kind.PkgPath() {
	case api + "internal/global", api + "trace", api + "trace/noop":
		return true
	}
	return false
}
