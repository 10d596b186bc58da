// Package buserr declares the errors that both the bus and its Redis transports return. Package broadcast exports and
// documents them, except for ErrLinkDown.
package buserr

import (
	"errors"

	"github.com/go-nearcache/nearcache/internal/base/errs"
)

// These are the errors of the same names in package broadcast.
var (
	ErrClosed   = errs.Sentinel("broadcast: closed")
	ErrTooLarge = errs.Sentinel("broadcast: message too large")
	ErrRejected = errs.Sentinel("broadcast: rejected by the broker")
	ErrNoFence  = errs.Sentinel("broadcast: the transport has no fence: " +
		"use Redis Streams, sharded Pub/Sub, Pub/Sub on one primary, Kafka, JetStream or RabbitMQ fanout")
)

// ErrLinkDown is the cause of a failed fence, or of a subscription that is not live, during a disconnect.
var ErrLinkDown = errors.New("the connection to the broker is down")
