package rueidisclient

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/dropin"
)

var errQueuedSubscription = errors.New("nearcache: a transaction cannot subscribe or unsubscribe: do that after EXEC")

// queuesSubscription reports whether a command subscribes or unsubscribes inside a transaction. rueidis would panic on
// the goroutine that reads the reply. open means that the connection is already in a transaction.
func queuesSubscription(open bool, commands ...rueidis.Completed) bool {
	if !slices.ContainsFunc(commands, func(command rueidis.Completed) bool { return command.NoReply() }) {
		return false
	}
	for _, command := range commands {
		if open && command.NoReply() {
			return true
		}
		switch dropin.CommandNamed(command.Commands()[0]).Name {
		case "MULTI":
			open = true
		case "EXEC", "DISCARD", "RESET":
			open = false
		}
	}
	return false
}

// A messageHandler is the program's function for Pub/Sub messages.
type messageHandler = func(rueidis.PubSubMessage)

// receive runs a subscription on another goroutine, and passes its messages to handle through an inbox.
// As in rueidis, the handler runs on the caller's goroutine, and the caller gets any panic.
func (p *passThrough) receive(
	ctx context.Context, handle messageHandler, subscription func(context.Context, messageHandler) error,
) (err error) {
	in, arrived, ended := newInbox(p.replies), background.NewSignal(), make(chan struct{})
	subscribed, cancel := context.WithCancel(ctx)
	var panicked any
	go func() {
		defer close(ended)
		defer func() { panicked = recover() }()
		err = subscription(flushingContext{subscribed, in}, func(message rueidis.PubSubMessage) {
			if wasIdle := in.put(message); wasIdle {
				arrived.Give()
			}
		})
	}()
	defer func() { // also if the handler panics
		cancel()
		in.close()
		<-ended
	}()
	for running := true; running; {
		select {
		case <-arrived:
		case <-ended:
			running = false
		}
		in.drain(func(message rueidis.PubSubMessage) {
			if ctx.Err() == nil {
				handle(message)
			}
		})
	}
	if panicked != nil {
		panic(panicked)
	}
	return err
}

// A flushingContext delays the hook of rueidis.WithOnReceiveReturnHook until the handler has processed all received
// messages.
type flushingContext struct {
	context.Context
	inbox *inbox
}

// Value wraps the hook when rueidis asks for it. It recognizes the hook by its type, because rueidis does not export
// the context key.
func (c flushingContext) Value(key any) any {
	value := c.Context.Value(key)
	hook, isHook := value.(func(error, rueidis.CommandClient) error)
	if !isHook || hook == nil {
		return value
	}
	return func(err error, client rueidis.CommandClient) error {
		c.inbox.flush()
		return hook(err, client)
	}
}

// messageHooks pass the messages of a dedicated connection to its current PubSubHooks through an inbox.
type messageHooks struct {
	inbox     *inbox
	onMessage atomic.Pointer[messageHandler] // nil if there is none
}

// set installs hooks. Their calls keep the order of the connection, and the returned channel closes after the last one.
func (h *messageHooks) set(redis rueidis.DedicatedClient, hooks rueidis.PubSubHooks) <-chan error {
	if hooks.OnMessage == nil {
		h.stop()
		return redis.SetPubSubHooks(hooks)
	}
	onMessage, onSubscription := hooks.OnMessage, hooks.OnSubscription
	h.onMessage.Store(&onMessage)
	hooks.OnMessage = func(message rueidis.PubSubMessage) {
		if wasIdle := h.inbox.put(message); wasIdle {
			go h.inbox.drain(h.handle)
		}
	}
	hooks.OnSubscription = func(change rueidis.PubSubSubscription) {
		h.inbox.flush()
		if onSubscription != nil {
			onSubscription(change)
		}
	}
	failures, ended := redis.SetPubSubHooks(hooks), make(chan error, 1)
	go func() {
		defer close(ended)
		err, failed := <-failures
		h.inbox.flush()
		if failed {
			ended <- err
		}
	}()
	return ended
}

func (h *messageHooks) handle(message rueidis.PubSubMessage) {
	if onMessage := h.onMessage.Load(); onMessage != nil {
		(*onMessage)(message)
	}
}

// stop drops the messages that wait. A call of the handler may still be running.
func (h *messageHooks) stop() { h.onMessage.Store(nil) }
