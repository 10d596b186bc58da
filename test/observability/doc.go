// Package observability tests the dashboard and the alert rules of examples/observability. Prometheus's engine
// evaluates each query on the metrics of real nodes, or on synthetic series. Package incidents tests the rules in real
// time.
//
// It is a separate module, so that the example does not depend on Prometheus's engine.
package observability
