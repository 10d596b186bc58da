package simulation

import (
	"context"
	"errors"

	"github.com/go-nearcache/nearcache/broadcast"
)

// readInHandler makes a read in the handler of a message. The message has a bus of its own, without delay or faults. So
// it overtakes every invalidation that is under way.
func (w *world) readInHandler(c *call) {
	const topic = "changes"
	bus, err := broadcast.New(busOptions(broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport()))
	if err != nil {
		w.refused(err)
		return
	}
	lasting, handled := context.WithoutCancel(w.ctx), make(chan struct{})
	handler := broadcast.Handler{Message: func(ctx context.Context, _ broadcast.Message) error {
		defer close(handled)
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(w.ctx, cancel)()
		w.read(ctx, c)
		return nil
	}}
	if _, err = bus.Subscribe(lasting, topic, handler, broadcast.ReceiveOwn()); err == nil {
		w.record(func(now moment) { c.requested = now })
		err = bus.Publish(lasting, broadcast.Message{Topic: topic})
	}
	if err == nil {
		<-handled
	}
	if err = errors.Join(err, bus.Close(lasting)); err != nil {
		w.refused(err)
	}
}
