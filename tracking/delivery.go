package tracking

import "github.com/redis/rueidis"

// onPush passes the keys of one push to the handler. It runs on the goroutine that reads the connection. keys is nil for a null
// push, and at the end of the connection, which is then already down.
func (tc *trackingConn) onPush(keys []rueidis.RedisMessage) {
	if len(keys) == 0 {
		tc.deliver(Handler.Flush)
		return
	}
	if len(keys) > MaxPushKeys {
		tc.deliver(func(h Handler) {
			if o, ok := h.(OverflowHandler); ok {
				o.Overflow()
			} else {
				h.Flush()
			}
		})
		return
	}
	for i := range keys {
		key, err := keys[i].ToString()
		if err != nil { // the key is unknown if its name is not a string
			tc.deliver(Handler.Flush)
			return
		}
		if !tc.deliverKey(key) {
			return
		}
	}
}

// deliverKey passes one key to the handler, and reports whether that was allowed. Locking per key costs about 40 ns. In return, a
// loss detected elsewhere is reported after one key instead of after a hundred thousand.
func (tc *trackingConn) deliverKey(key string) bool {
	tc.tracker.delivery.Lock()
	defer tc.tracker.delivery.Unlock()
	if !tc.mayDeliver() {
		return false
	}
	tc.tracker.options.Handler.Invalidate(key)
	return true
}

// deliver makes one call to the handler if the connection is live.
func (tc *trackingConn) deliver(call func(Handler)) {
	tc.tracker.delivery.Lock()
	defer tc.tracker.delivery.Unlock()
	if tc.mayDeliver() {
		call(tc.tracker.options.Handler)
	}
}

// mayDeliver reports whether the handler may be called. The caller holds the delivery lock. Delivery stops once the connection is
// down, even if fail is still waiting for the lock. Pushes that arrive before the connection is live are dropped.
func (tc *trackingConn) mayDeliver() bool {
	tc.missedPush = tc.missedPush || !tc.live
	return tc.live && !tc.isDown()
}
