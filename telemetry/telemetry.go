package telemetry

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"sync"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
)

// schemaURL names the version of the semantic conventions that the telemetry follows. The code imports semconv 1.39.0,
// which has the same names and is available in older releases of OpenTelemetry.
const schemaURL = "https://opentelemetry.io/schemas/1.43.0"

const (
	// ScopeName is the instrumentation scope of every metric and span of the library.
	ScopeName = "github.com/go-nearcache/nearcache/telemetry"

	// Version is the version of the library, reported as the version of the instrumentation scope.
	Version = "0.1.0"

	// DefaultName is the nearcache.name of a client that was given none.
	DefaultName = "default"
)

// Options says where a client's telemetry goes. The zero value sends it to OpenTelemetry's global providers.
type Options struct {
	// Name becomes nearcache.name on every series and span of the client. Default: [DefaultName]. If another open Telemetry
	// of the process has the name, "-2", "-3" and so on is appended; [Telemetry.Name] tells the result.
	Name string

	// TracerProvider makes the spans. Default: otel.GetTracerProvider().
	TracerProvider trace.TracerProvider

	// MeterProvider makes the instruments. Default: otel.GetMeterProvider().
	MeterProvider metric.MeterProvider

	// Propagator writes the trace context and the baggage into published messages and reads them from received ones.
	// Default: otel.GetTextMapPropagator(), which carries nothing until the program sets one.
	Propagator propagation.TextMapPropagator

	// Namespace is the db.namespace of Redis commands: the number of the database, such as "0". Default: they carry none.
	Namespace string

	// ProcessAsChild makes the span that handles a message a child of the span that published it. Default false: each
	// handler starts its own trace, with a link to the publisher. A message reaches every node, so child spans would
	// make the publisher's trace as large as the fleet.
	ProcessAsChild bool
}

// Telemetry records the metrics and spans of one client. Create it with [New], and release it with [Telemetry.Close]. A
// nil Telemetry is not valid.
type Telemetry struct {
	name           string
	nameAttr       attribute.KeyValue
	tracer         trace.Tracer
	hasProvider    bool // New got a real TracerProvider, not a no-op or the global default
	silence        silence
	meter          metric.Meter
	propagator     propagation.TextMapPropagator
	processAsChild bool
	namespace      string
	instruments    instruments

	gets      memo[string, *series]
	loads     memo[string, *series]
	computes  memo[string, *series]
	follows   memo[followKey, *series]
	commands  memo[commandKey, *series]
	publishes memo[Destination, *series]
	processes memo[Destination, *series]
	lags      memo[Server, *series]
	ages      memo[string, *series]
	fences    *series

	mu        sync.Mutex
	observers map[*observer]struct{} // nil once closed
}

// New creates the instruments of one client. It fails only if the MeterProvider refuses instruments, and the error
// names them.
func New(options Options) (*Telemetry, error) {
	provider := cmp.Or(options.TracerProvider, otel.GetTracerProvider())
	t := &Telemetry{
		hasProvider: !isPlaceholder(provider),
		tracer: provider.Tracer(ScopeName,
			trace.WithInstrumentationVersion(Version), trace.WithSchemaURL(schemaURL)),
		meter: cmp.Or(options.MeterProvider, otel.GetMeterProvider()).Meter(ScopeName,
			metric.WithInstrumentationVersion(Version), metric.WithSchemaURL(schemaURL)),
		propagator:     cmp.Or(options.Propagator, otel.GetTextMapPropagator()),
		processAsChild: options.ProcessAsChild,
		namespace:      options.Namespace,
		observers:      make(map[*observer]struct{}),
	}
	if err := t.instruments.create(t.meter); err != nil {
		return nil, fmt.Errorf("telemetry: the MeterProvider refused instruments: %w", err)
	}
	t.name = claimName(cmp.Or(options.Name, DefaultName))
	t.nameAttr = nameKey.String(t.name)
	t.fences = newSeries([]attribute.KeyValue{t.nameAttr}).traced("fence", trace.SpanKindInternal)
	return t, nil
}

// Name is the client's nearcache.name, unique among the open Telemetries of the process.
func (t *Telemetry) Name() string { return t.name }

// Close unregisters what [Telemetry.Observe] registered, waits for a callback that is running, and frees the client's name. Spans and
// measurements that come later are still recorded. Close may be called again. A callback must not call it.
// The SDK keeps the series of histograms.
func (t *Telemetry) Close() error {
	t.mu.Lock()
	observers := t.observers
	t.observers = nil
	t.mu.Unlock()
	if observers == nil {
		return nil
	}
	var errs []error
	for o := range observers {
		errs = append(errs, o.stop())
	}
	openNames.Delete(t.name)
	return errors.Join(errs...)
}

// openNames holds the names of the process's open Telemetries, so that New can make each name unique. With equal names,
// the SDK would add up the metrics of two clients.
var openNames sync.Map

func claimName(wanted string) string {
	name := wanted
	for i := 2; ; i++ {
		if _, taken := openNames.LoadOrStore(name, nil); !taken {
			return name
		}
		name = wanted + "-" + strconv.Itoa(i)
	}
}
