package tracking

import "github.com/redis/rueidis"

// onPush passes the keys of one push to the handler. It runs on the goroutine that reads the connection. keys is nil
// for a push without keys, as after FLUSHALL. rueidis also passes nil when the connection ends, but the connection is
// down by then, so the handler is not called.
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
		if err != nil { // the name is not a string, so any key may have changed
			tc.deliver(Handler.Flush)
			return
		}
		if !tc.deliverKey(key) {
			return
		}
	}
}

// deliverKey passes one key to the handler, and returns false if the connection is not live. It locks once per key,
// which costs about 40 ns. In return, Handler.Lost waits for one key instead of a push of 100,000 keys.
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

// mayDeliver reports whether the handler may be called. The caller holds tracker.delivery. Delivery stops once the
// connection is down, even if fail is still waiting for the lock. A push that arrives before the connection is live is
// dropped.
func (tc *trackingConn) mayDeliver() bool { return tc.live && !tc.isDown() }
