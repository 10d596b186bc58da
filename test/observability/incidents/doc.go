// Package incidents tests the alerts.yaml of examples/observability. The tests cause incidents in real fleets, and
// check the alerts that Prometheus's engine raises. They run in real time and need the build tag full.
// "make incidents" runs all incidents.
//
// An hour of normal traffic, with a rolling deployment, must raise no alert. Each incident must meet these conditions:
//
//   - Its alert fires at most two scrapes after the rule's "for".
//   - No other alert fires.
//   - The alert names the cause, such as NOPERM.
//   - The alert quotes a line that a node has logged, or names a command that shows the cause.
//
// The rules run at ten times real time, unless they count the seconds of an outage.
package incidents
