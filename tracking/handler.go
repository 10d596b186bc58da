package tracking

import "time"

// MaxPushKeys is the largest push whose keys are passed to [Handler.Invalidate] one by one. A larger push causes one
// [Handler.Flush].
//
// The server sends one push per prefix and iteration of its event loop, so a script that writes a million keys causes a
// push of a million keys. While a push is being delivered, no other push and no heartbeat reply is read. Reading and
// delivering a key takes about 0.3 µs plus the handler's time, or about 50 ms at this limit. Above the limit, a flush
// is faster.
const MaxPushKeys = 1 << 17

// A Handler receives the events of a tracking connection. Its methods are called one at a time, in order, on varying
// goroutines. They must not block, do I/O, or call [Tracker.Fence], [Tracker.Doubt], [Tracker.Follow] or
// [Tracker.Close]. They may call [Tracker.Status]. A panic in a handler ends the program, because its cached data would
// otherwise stay stale forever.
type Handler interface {
	// Live reports that the connection is live: every write acknowledged from now on causes Invalidate or Flush. The
	// handler must not cache anything that was read before Live returned, because an earlier write may have no push.
	// asOf is when the handshake began to check the server's role, and is the watermark until the first Confirm.
	Live(asOf time.Time)

	// Invalidate reports that a key changed in some database. It runs on the goroutine that reads the connection. The
	// handler may retain the string.
	Invalidate(key string)

	// Flush reports that any key may have changed: after FLUSHALL or FLUSHDB of any database, a resynchronization, a
	// reload, or a push above [MaxPushKeys]. The connection stays live. Flush runs on the goroutine that reads the
	// connection.
	Flush()

	// Lost reports that pushes may be missing, so the handler must stop serving the keys that the connection tracked.
	// Lost runs on the goroutine that detects the loss, before the loss is logged and before any reconnect. A running
	// call of Invalidate finishes first. Closing a live tracker calls Lost with [ErrClosed]. The next call after Lost
	// is Live.
	Lost(err error)

	// Confirm advances the watermark: every write acknowledged before asOf has been passed to Invalidate or Flush.
	Confirm(asOf time.Time)
}

// An OverflowHandler is a Handler that distinguishes a push above [MaxPushKeys] from a flush of the server. Such a push
// calls Overflow instead of Flush. Overflow must have the same effect as Flush.
type OverflowHandler interface {
	Handler
	Overflow()
}
