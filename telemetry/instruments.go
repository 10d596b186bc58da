package telemetry

import (
	"errors"
	"fmt"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	semconv "go.opentelemetry.io/otel/semconv/v1.39.0"
	"go.opentelemetry.io/otel/semconv/v1.39.0/dbconv"
	"go.opentelemetry.io/otel/semconv/v1.39.0/messagingconv"
)

// The attribute keys that nearcache defines, besides those of OpenTelemetry's semantic conventions.
const (
	nameKey   = attribute.Key("nearcache.name")
	cacheKey  = attribute.Key("nearcache.cache")
	tierKey   = attribute.Key("nearcache.tier")
	resultKey = attribute.Key("nearcache.result")
	reasonKey = attribute.Key("nearcache.reason")
	roleKey   = attribute.Key("nearcache.role")
	modeKey   = attribute.Key("nearcache.mode")
	sourceKey = attribute.Key("nearcache.source")
	effectKey = attribute.Key("nearcache.effect")
	scopeKey  = attribute.Key("nearcache.scope")
	whatKey   = attribute.Key("nearcache.operation")
	keyKey    = attribute.Key("nearcache.key")

	keyCountKey = attribute.Key("nearcache.key.count")
	staleKey    = attribute.Key("nearcache.stale")
	staleAgeKey = attribute.Key("nearcache.stale.age")
)

// Histogram bucket boundaries, in seconds. The database and messaging boundaries are those that OpenTelemetry's
// semantic conventions advise.
var (
	databaseBounds  = []float64{.001, .005, .01, .05, .1, .5, 1, 5, 10}
	messagingBounds = []float64{.005, .01, .025, .05, .075, .1, .25, .5, .75, 1, 2.5, 5, 7.5, 10}
	loadBounds      = []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10}
	ageBounds       = []float64{.01, .1, 1, 5, 10, 30, 60, 300, 900, 3600, 14400, 86400}
	linkBounds      = []float64{.00005, .0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5}
)

type instruments struct {
	observable []metric.Observable // all observable instruments; RegisterCallback must list each one that is observed

	requests      metric.Int64ObservableCounter
	itemCount     metric.Int64ObservableUpDownCounter
	memoryUsage   metric.Int64ObservableUpDownCounter
	memoryLimit   metric.Int64ObservableUpDownCounter
	evictions     metric.Int64ObservableCounter
	invalidations metric.Int64ObservableCounter
	flushes       metric.Int64ObservableCounter
	fillsRejected metric.Int64ObservableCounter
	loadCoalesced metric.Int64ObservableCounter
	verifications metric.Int64ObservableCounter
	consistency   metric.Float64ObservableGauge
	reconnects    metric.Int64ObservableCounter
	staleness     metric.Float64ObservableGauge
	mode          metric.Int64ObservableUpDownCounter

	unstored       metric.Int64ObservableCounter
	undecodable    metric.Int64ObservableCounter
	oversized      metric.Int64ObservableCounter
	failSafe       metric.Int64ObservableCounter
	abandoned      metric.Int64ObservableCounter
	shed           metric.Int64ObservableCounter
	stuck          metric.Int64ObservableUpDownCounter
	queued         metric.Int64ObservableUpDownCounter
	shadows        metric.Int64ObservableCounter
	refusals       metric.Int64ObservableUpDownCounter
	undelivered    metric.Int64ObservableUpDownCounter
	undeliveredAge metric.Float64ObservableGauge
	lost           metric.Int64ObservableCounter
	repeated       metric.Int64ObservableCounter
	sourceAge      metric.Float64ObservableGauge
	sourceFailures metric.Int64ObservableCounter
	unclaimed      metric.Int64ObservableUpDownCounter
	sourceProblems metric.Int64ObservableUpDownCounter

	loadDuration      metric.Float64Histogram
	computeDuration   metric.Float64Histogram
	computeUnkept     metric.Int64Counter
	queueWait         metric.Float64Histogram
	verificationAge   metric.Float64Histogram
	fenceDuration     metric.Float64Histogram
	invalidationLag   metric.Float64Histogram
	operationDuration metric.Float64Histogram
	sentMessages      metric.Int64Counter
	droppedHeaders    metric.Int64Counter
	busGaps           metric.Int64Counter
	consumedMessages  metric.Int64Counter
	publishDuration   metric.Float64Histogram
	processDuration   metric.Float64Histogram
}

func (i *instruments) create(meter metric.Meter) error {
	m := maker{meter: meter}

	i.requests = m.observableCounter("nearcache.requests", "{request}",
		"Requests by the tier that they reached and what they found there.")
	i.itemCount = m.observableUpDownCounter("nearcache.item.count", "{item}",
		"Entries held in L1.")
	i.memoryUsage = m.observableUpDownCounter("nearcache.memory.usage", "By",
		"Bytes that L1 accounts for.")
	i.memoryLimit = m.observableUpDownCounter("nearcache.memory.limit", "By",
		"Bytes that L1 may hold.")
	i.evictions = m.observableCounter("nearcache.evictions", "{eviction}",
		"Entries that left L1, or were refused by it, without an invalidation.")
	i.invalidations = m.observableCounter("nearcache.invalidations", "{invalidation}",
		"Invalidations of single keys, by where they came from and whether an entry was there.")
	i.flushes = m.observableCounter("nearcache.flushes", "{flush}",
		"Times that all entries of a tracking connection or a topic were dropped at once.")
	i.fillsRejected = m.observableCounter("nearcache.fills.rejected", "{fill}",
		"Fetched values that were returned to their caller but not stored.")
	i.loadCoalesced = m.observableCounter("nearcache.load.coalesced", "{request}",
		"Requests that waited for another's load instead of starting one.")
	i.verifications = m.observableCounter("nearcache.verifications", "{verification}",
		"Sampled answers of L1 by what a comparison with Redis found.")
	i.consistency = m.observableGauge("nearcache.verification.consistency", "1",
		"Share of the compared answers of L1 that were coherent with Redis, since the client's start.")
	i.reconnects = m.observableCounter("nearcache.tracking.reconnects", "{reconnect}",
		"Times that a tracking connection was established again.")
	i.staleness = m.observableGauge("nearcache.tracking.staleness", "s",
		"Age of the watermark, up to which L1 has applied all writes.")

	i.mode = m.observableUpDownCounter("nearcache.tracking.mode", "{server}",
		"Servers by what keeps L1 coherent with them.")

	i.unstored = m.observableCounter("nearcache.load.unstored", "{load}",
		"Loaded values that Redis did not store, so that the next reader loads again.")
	i.undecodable = m.observableCounter("nearcache.value.undecodable", "{value}",
		"Values found in Redis that the cache's codec could not decode.")
	i.oversized = m.observableCounter("nearcache.value.oversized", "{value}",
		"Values that were not stored because they exceed MaxValueBytes.")
	i.failSafe = m.observableCounter("nearcache.failsafe.served", "{request}",
		"Requests answered with the last good value, because the source failed or was slow.")
	i.abandoned = m.observableCounter("nearcache.load.abandoned", "{call}",
		"Loader calls that did not return after their timeout, and whose result is discarded.")
	i.stuck = m.observableUpDownCounter("nearcache.load.stuck", "{call}",
		"Abandoned loader calls that are still running.")
	i.shed = m.observableCounter("nearcache.load.shed", "{call}",
		"Loader calls without a reader that were cancelled because of MaxOrphanedLoads.")
	i.queued = m.observableUpDownCounter("nearcache.load.queue.length", "{call}",
		"Loader calls and computations that wait because the cache's limit of concurrent calls is reached.")
	i.shadows = m.observableCounter("nearcache.shadow.comparisons", "{comparison}",
		"Sampled answers of L1 by what a comparison with the source found.")
	i.refusals = m.observableUpDownCounter("nearcache.refusals", "{refusal}",
		"Operations that Redis refuses until an operator fixes the cause.")
	i.undelivered = m.observableUpDownCounter("nearcache.undelivered.count", "{invalidation}",
		"Pending invalidations, which Redis has not accepted yet: other nodes may read stale values.")
	i.undeliveredAge = m.observableGauge("nearcache.undelivered.age", "s",
		"Time since the queue of pending invalidations was last empty.")
	i.lost = m.observableCounter("nearcache.undelivered.lost", "{invalidation}",
		"Invalidations that were dropped because too many were pending.")
	i.repeated = m.observableCounter("nearcache.undelivered.repeated", "{invalidation}",
		"Acknowledged invalidations that were queued again, because a failover or a restart may have lost them.")
	i.sourceAge = m.observableGauge("nearcache.source.age", "s",
		"Age of the oldest change of the database that no relay has delivered.")
	i.sourceFailures = m.observableCounter("nearcache.source.failures", "{failure}",
		"Failed attempts of the relays to deliver the database's changes.")
	i.unclaimed = m.observableUpDownCounter("nearcache.source.unclaimed", "{change}",
		"Changes of the database that name keys of no known cache.")
	i.sourceProblems = m.observableUpDownCounter("nearcache.source.problems", "{problem}",
		"Watched tables whose triggers are missing, disabled or outdated.")

	i.loadDuration = m.histogram("nearcache.load.duration", "s",
		"Duration of loads from the source.", loadBounds)
	i.computeDuration = m.histogram("nearcache.compute.duration", "s",
		"Duration of computations of derived values.", loadBounds)
	i.computeUnkept = m.counter("nearcache.compute.unkept", "{computation}",
		"Derived values that were returned but not kept, so that the next reader computes again.")
	i.queueWait = m.histogram("nearcache.load.queue.wait", "s",
		"Time that loader calls and readers of derived values waited for the cache's limit of concurrent calls.", loadBounds)
	i.verificationAge = m.histogram("nearcache.verification.age", "s",
		"How long L1 had held a wrong entry.", ageBounds)
	i.fenceDuration = m.histogram("nearcache.tracking.fence.duration", "s",
		"Duration of fences: waits until every write acknowledged before them is applied.", linkBounds)
	i.invalidationLag = m.histogram("nearcache.invalidation.lag", "s",
		"Time from a canary write to its push, both seen by this process.", linkBounds)
	i.operationDuration = m.histogram(
		dbconv.ClientOperationDuration{}.Name(), dbconv.ClientOperationDuration{}.Unit(),
		dbconv.ClientOperationDuration{}.Description(), databaseBounds)
	i.sentMessages = m.counter(
		messagingconv.ClientSentMessages{}.Name(), messagingconv.ClientSentMessages{}.Unit(),
		messagingconv.ClientSentMessages{}.Description())
	i.droppedHeaders = m.counter("nearcache.bus.headers.dropped", "{header}",
		"Trace headers that were left out because they did not fit their message.")
	i.busGaps = m.counter("nearcache.bus.gaps", "{gap}",
		"Reports to a topic's subscribers that they may have missed messages.")
	i.consumedMessages = m.counter(
		messagingconv.ClientConsumedMessages{}.Name(), messagingconv.ClientConsumedMessages{}.Unit(),
		messagingconv.ClientConsumedMessages{}.Description())
	i.publishDuration = m.histogram(
		messagingconv.ClientOperationDuration{}.Name(), messagingconv.ClientOperationDuration{}.Unit(),
		messagingconv.ClientOperationDuration{}.Description(), messagingBounds)
	i.processDuration = m.histogram(
		messagingconv.ProcessDuration{}.Name(), messagingconv.ProcessDuration{}.Unit(),
		messagingconv.ProcessDuration{}.Description(), messagingBounds)

	i.observable = m.observable
	return errors.Join(m.errs...)
}

// A maker creates instruments and collects their errors, so that callers need no error check after each instrument.
type maker struct {
	meter      metric.Meter
	observable []metric.Observable
	errs       []error
}

func (m *maker) check(name string, err error, observable ...metric.Observable) {
	m.observable = append(m.observable, observable...)
	if err != nil {
		m.errs = append(m.errs, fmt.Errorf("%s: %w", name, err))
	}
}

func (m *maker) counter(name, unit, description string) metric.Int64Counter {
	c, err := m.meter.Int64Counter(name, metric.WithUnit(unit), metric.WithDescription(description))
	m.check(name, err)
	return c
}

func (m *maker) histogram(name, unit, description string, bounds []float64) metric.Float64Histogram {
	h, err := m.meter.Float64Histogram(name, metric.WithUnit(unit), metric.WithDescription(description),
		metric.WithExplicitBucketBoundaries(bounds...))
	m.check(name, err)
	return h
}

func (m *maker) observableCounter(name, unit, description string) metric.Int64ObservableCounter {
	c, err := m.meter.Int64ObservableCounter(name, metric.WithUnit(unit), metric.WithDescription(description))
	m.check(name, err, c)
	return c
}

func (m *maker) observableUpDownCounter(name, unit, description string) metric.Int64ObservableUpDownCounter {
	c, err := m.meter.Int64ObservableUpDownCounter(name, metric.WithUnit(unit), metric.WithDescription(description))
	m.check(name, err, c)
	return c
}

func (m *maker) observableGauge(name, unit, description string) metric.Float64ObservableGauge {
	g, err := m.meter.Float64ObservableGauge(name, metric.WithUnit(unit), metric.WithDescription(description))
	m.check(name, err, g)
	return g
}

// serverAttributes returns server.address and server.port. It omits port 0 (a Unix socket), as the semantic conventions
// ask.
func serverAttributes(server Server) []attribute.KeyValue {
	attributes := []attribute.KeyValue{semconv.ServerAddress(server.Address)}
	if server.Port != 0 {
		attributes = append(attributes, semconv.ServerPort(server.Port))
	}
	return attributes
}
