package leaks

import (
	"context"
	"errors"
	"strings"

	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// The handlers of these workloads query the database, which is slower than their messages arrive.
var busWorkloads = []workload{
	{name: "Publish", uses: broker | database, needs: broker, prepare: publications},
	{name: "Request", uses: broker | database, needs: broker | database | haste, prepare: requests},
	{name: "Reloader", uses: broker | database, needs: broker, prepare: reloads},
}

func newMessage() broadcast.Message {
	return broadcast.Message{Topic: "news", Payload: make([]byte, 4<<10)}
}

func subscribe(w *world, bus *broadcast.Bus, handle func(context.Context, broadcast.Message) error) {
	Check(w.t, errorOf(bus.Subscribe(w.t.Context(), "news", broadcast.Handler{Message: handle})))
}

func publications(w *world) call {
	subscribe(w, w.newBus(), func(context.Context, broadcast.Message) error { return w.handlerQuery() })
	sender := w.newBus()
	return func(ctx context.Context, _ int) error {
		return errors.Join(sender.Publish(ctx, newMessage()), sender.Enqueue(ctx, newMessage()))
	}
}

func requests(w *world) call {
	asker, responder := w.newBus(), w.newBus()
	subscribe(w, asker, ignore)
	subscribe(w, responder, func(ctx context.Context, request broadcast.Message) error {
		if err := w.handlerQuery(); err != nil {
			return err
		}
		return responder.Reply(ctx, request, broadcast.Message{Payload: request.Payload})
	})
	return func(ctx context.Context, _ int) error { return errorOf(asker.Request(ctx, newMessage())) }
}

func reloads(w *world) call {
	_, err := broadcast.NewReloader(w.t.Context(), w.newBus(), broadcast.ReloaderOptions[string]{
		Topic: "news",
		Load:  func(context.Context) (string, error) { return strings.Repeat("c", 64<<10), w.handlerQuery() },
	})
	Check(w.t, err)
	sender := w.newBus()
	return func(ctx context.Context, _ int) error { return sender.Publish(ctx, newMessage()) }
}

// handlerQuery is a query with its own timeout, because a handler's context has no deadline.
func (w *world) handlerQuery() error {
	ctx, cancel := context.WithTimeout(w.running, defaultTimeout)
	defer cancel()
	return w.query(ctx)
}
