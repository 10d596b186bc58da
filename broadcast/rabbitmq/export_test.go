package rabbitmq

import "github.com/go-nearcache/nearcache/broadcast"

// QueueOf returns the latest queue of a node that listens.
func QueueOf(t broadcast.Transport) string { return t.(*fanout).inbox.Load().name }

// HasQueue reports whether a node listens, and so has a queue.
func HasQueue(t broadcast.Transport) bool {
	f := t.(*fanout)
	f.mu.RLock()
	defer f.mu.RUnlock()
	return len(f.listeners) > 0 && f.inbox.Load() != nil
}

// TroubleOf returns why the last session of a node has failed, or nil.
func TroubleOf(t broadcast.Transport) error {
	f := t.(*fanout)
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.trouble
}

// NoteSent makes a node wait for the echo of a frame that does not exist.
func NoteSent(t broadcast.Transport, topic string) {
	f := t.(*fanout)
	f.listener(f.exchange(topic)).sentOwn(f.publisher.number.Add(1))
}

// ExchangeOf returns the exchange of a topic.
func ExchangeOf(t broadcast.Transport, topic string) string { return t.(target).exchange(topic) }
