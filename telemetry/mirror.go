package telemetry

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"
)

// MirrorSnapshot is the state of one mirror.
type MirrorSnapshot struct {
	Keys, Unreadable         int64         // nearcache.mirror.keys, nearcache.mirror.unreadable
	MemoryUsage, MemoryLimit int64         // nearcache.mirror.memory.usage and .limit, in bytes
	Staleness                time.Duration // nearcache.mirror.staleness
	Scans                    int64         // nearcache.mirror.scans
	StaleReads, FailedReads  int64         // nearcache.mirror.reads by nearcache.result
}

// Mirror records the metrics and spans of one mirror. Call [Mirror.Close] when the mirror closes.
type Mirror struct {
	telemetry    *Telemetry
	scan, update *series
	registration metric.Registration
}

// NewMirror starts the metrics of a mirror. Each collection calls read, on a goroutine of the SDK. read must not block.
func (t *Telemetry) NewMirror(name string, read func() MirrorSnapshot) (*Mirror, error) {
	m := maker{meter: t.meter}
	keys := m.observableUpDownCounter("nearcache.mirror.keys", "{key}", "Keys that a mirror holds.")
	unreadable := m.observableUpDownCounter("nearcache.mirror.unreadable", "{key}", "Keys of a mirror that hold something else than a value of its type.")
	usage := m.observableUpDownCounter("nearcache.mirror.memory.usage", "By", "Bytes that a mirror accounts for.")
	limit := m.observableUpDownCounter("nearcache.mirror.memory.limit", "By", "Bytes beyond which a mirror fails.")
	staleness := m.observableGauge("nearcache.mirror.staleness", "s", "Age of the oldest part of a mirror's state.")
	scans := m.observableCounter("nearcache.mirror.scans", "{scan}", "Complete scans of a mirror's prefix.")
	reads := m.observableCounter("nearcache.mirror.reads", "{request}", "Reads that a mirror could not answer within their staleness bound.")

	own := []attribute.KeyValue{t.nameAttr, cacheKey.String(name)}
	plain := measuredWith(own)
	stale := measuredWith(own, []attribute.KeyValue{resultKey.String("stale")})
	failed := measuredWith(own, []attribute.KeyValue{resultKey.String("failed")})
	if err := errors.Join(m.errs...); err != nil {
		return nil, fmt.Errorf("telemetry: the MeterProvider refused instruments: %w", err)
	}
	registration, err := t.meter.RegisterCallback(func(_ context.Context, to metric.Observer) error {
		s := read()
		to.ObserveInt64(keys, s.Keys, plain)
		to.ObserveInt64(unreadable, s.Unreadable, plain)
		to.ObserveInt64(usage, s.MemoryUsage, plain)
		to.ObserveInt64(limit, s.MemoryLimit, plain)
		to.ObserveFloat64(staleness, s.Staleness.Seconds(), plain)
		to.ObserveInt64(scans, s.Scans, plain)
		to.ObserveInt64(reads, s.StaleReads, stale)
		to.ObserveInt64(reads, s.FailedReads, failed)
		return nil
	}, m.observable...)
	if err != nil {
		return nil, fmt.Errorf("telemetry: register the mirror's callback: %w", err)
	}
	return &Mirror{
		telemetry: t, registration: registration,
		scan:   t.cacheSeries(name).traced("scan "+name, trace.SpanKindInternal),
		update: t.cacheSeries(name).traced("update "+name, trace.SpanKindInternal),
	}, nil
}

// Scan runs do in the span "scan {mirror}", which covers reading all keys.
func (m *Mirror) Scan(ctx context.Context, do func(context.Context) error) error {
	return m.run(ctx, m.scan, do)
}

// Update runs do in the span "update {mirror}", which covers reading the keys that have changed.
func (m *Mirror) Update(ctx context.Context, do func(context.Context) error) error {
	return m.run(ctx, m.update, do)
}

func (m *Mirror) run(ctx context.Context, s *series, do func(context.Context) error) error {
	o := m.telemetry.begin(ctx, s, nil, s.spanStart)
	err := do(o.ctx)
	o.end(err, classify)
	return err
}

// Close removes the mirror's series.
func (m *Mirror) Close() error { return m.registration.Unregister() }
