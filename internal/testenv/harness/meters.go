package harness

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/metric/noop"
)

// Observables is a MeterProvider that keeps the callbacks registered with it, and nothing else.
type Observables struct {
	noop.MeterProvider

	mu        sync.Mutex
	callbacks map[*registration]metric.Callback
}

type observableMeter struct {
	noop.Meter
	observables *Observables
}

type registration struct {
	noop.Registration
	observables *Observables
}

// Meter implements metric.MeterProvider.
func (m *Observables) Meter(string, ...metric.MeterOption) metric.Meter {
	return observableMeter{observables: m}
}

func (m observableMeter) RegisterCallback(f metric.Callback, _ ...metric.Observable) (metric.Registration, error) {
	m.observables.mu.Lock()
	defer m.observables.mu.Unlock()
	r := &registration{observables: m.observables}
	if m.observables.callbacks == nil {
		m.observables.callbacks = make(map[*registration]metric.Callback)
	}
	m.observables.callbacks[r] = f
	return r, nil
}

func (r *registration) Unregister() error {
	r.observables.mu.Lock()
	defer r.observables.mu.Unlock()
	delete(r.observables.callbacks, r)
	return nil
}

// Named observables, so that an observation can be told by its instrument.
type (
	namedCounter struct {
		noop.Int64ObservableCounter
		name string
	}
	namedUpDownCounter struct {
		noop.Int64ObservableUpDownCounter
		name string
	}
	namedGauge struct {
		noop.Float64ObservableGauge
		name string
	}
)

func (observableMeter) Int64ObservableCounter(name string, _ ...metric.Int64ObservableCounterOption) (metric.Int64ObservableCounter, error) {
	return namedCounter{name: name}, nil
}

func (observableMeter) Int64ObservableUpDownCounter(name string, _ ...metric.Int64ObservableUpDownCounterOption) (metric.Int64ObservableUpDownCounter, error) {
	return namedUpDownCounter{name: name}, nil
}

func (observableMeter) Float64ObservableGauge(name string, _ ...metric.Float64ObservableGaugeOption) (metric.Float64ObservableGauge, error) {
	return namedGauge{name: name}, nil
}

// series are observations by instrument and the values of their attributes, as in "nearcache.requests default test local hit".
type series struct {
	noop.Observer
	values map[string]float64
}

func (s series) ObserveInt64(instrument metric.Int64Observable, value int64, options ...metric.ObserveOption) {
	switch i := instrument.(type) {
	case namedCounter:
		s.observe(i.name, float64(value), options)
	case namedUpDownCounter:
		s.observe(i.name, float64(value), options)
	}
}

func (s series) ObserveFloat64(instrument metric.Float64Observable, value float64, options ...metric.ObserveOption) {
	if i, ok := instrument.(namedGauge); ok {
		s.observe(i.name, value, options)
	}
}

func (s series) observe(name string, value float64, options []metric.ObserveOption) {
	attributes := metric.NewObserveConfig(options).Attributes()
	key := []string{name}
	for _, a := range attributes.ToSlice() {
		if a.Key != attribute.Key("server.port") {
			key = append(key, fmt.Sprint(a.Value.AsInterface()))
		}
	}
	s.values[strings.Join(key, " ")] += value
}

// Collect calls what is registered, as a reader of a real provider would.
func (m *Observables) Collect(t *testing.T) map[string]float64 {
	t.Helper()
	m.mu.Lock()
	callbacks := slices.Collect(maps.Values(m.callbacks))
	m.mu.Unlock()
	s := series{values: make(map[string]float64)}
	for _, f := range callbacks {
		Check(t, f(t.Context(), s))
	}
	return s.values
}

// Histograms is a MeterProvider that keeps what is recorded in histograms, by name.
type Histograms struct {
	noop.MeterProvider
	mu       sync.Mutex
	recorded map[string][]float64
}

// NewHistograms returns one that has recorded nothing.
func NewHistograms() *Histograms { return &Histograms{recorded: make(map[string][]float64)} }

// Meter implements metric.MeterProvider.
func (h *Histograms) Meter(string, ...metric.MeterOption) metric.Meter {
	return histogramMeter{histograms: h}
}

// Of returns the values that a histogram has recorded.
func (h *Histograms) Of(name string) []float64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.recorded[name]
}

type histogramMeter struct {
	noop.Meter
	histograms *Histograms
}

func (m histogramMeter) Float64Histogram(name string, _ ...metric.Float64HistogramOption) (metric.Float64Histogram, error) {
	return histogram{histograms: m.histograms, name: name}, nil
}

type histogram struct {
	noop.Float64Histogram
	histograms *Histograms
	name       string
}

func (h histogram) Enabled(context.Context) bool { return true }

func (h histogram) Record(_ context.Context, value float64, _ ...metric.RecordOption) {
	h.histograms.mu.Lock()
	defer h.histograms.mu.Unlock()
	h.histograms.recorded[h.name] = append(h.histograms.recorded[h.name], value)
}
