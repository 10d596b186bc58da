// Package peers implements the messages that nodes exchange on a bus: written keys and bypass settings. Without Redis,
// or with RequireBus, these messages keep L1 coherent. Otherwise they serve degraded nodes, whose server sends no
// invalidations. Incoming messages reach the caches through [Handler]. Nodes with and without Redis may share a bus:
// see mixed.go.
//
// The code relies on three rules:
//
//   - A message of an unknown type may concern any key, so the node clears all data that depends on messages. That lets
//     later releases add types.
//   - A gap in the messages counts as an unknown message, unless the transport has replayed all of them: see gap.go.
//   - No message handler waits for the bus. Handlers publish their answers in the background.
package peers
