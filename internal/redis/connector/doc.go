// Package connector changes how rueidis dials, queues and pools.
package connector
