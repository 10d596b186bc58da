// Package peers implements the messages between nodes on a bus: written keys and bypass settings. Without Redis, or with RequireBus,
// these messages keep L1 coherent. Otherwise they serve the nodes whose server sends no invalidations. Incoming messages go up through [Handler].
// Nodes with and without Redis may share a bus: see mixed.go.
//
// The code relies on three rules:
//
//   - An unknown message may have been about any key. So the node drops all that depends on messages, and later releases can add types.
//   - A gap in the messages counts as an unknown message, unless the transport has replayed them all: see gap.go.
//   - No message handler waits for the bus. It publishes its answers in the background.
package peers
