package main

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
)

const (
	reloadTopic   = "reload"
	rollCallTopic = "settings-roll-call"
)

type nodeOptions struct {
	name      string
	transport broadcast.Transport
	load      func(context.Context) (Settings, error) // reads the database's primary
}

// A node follows the settings. Each process of a service has one.
type node struct {
	bus      *broadcast.Bus
	settings *broadcast.Reloader[Settings] // request handlers call its Value
}

// openNode returns a node that has loaded the settings. It does not wait for the broker.
func openNode(ctx context.Context, options nodeOptions) (*node, error) {
	bus, err := broadcast.New(broadcast.Options{Transport: options.transport, Origin: options.name})
	if err != nil {
		return nil, errors.Join(err, options.transport.Close(ctx))
	}
	settings, err := broadcast.NewReloader(ctx, bus, broadcast.ReloaderOptions[Settings]{
		Topic: reloadTopic,
		Load:  options.load,
	})
	if err != nil {
		return nil, errors.Join(err, bus.Close(ctx))
	}
	return &node{bus: bus, settings: settings}, nil
}

// announce makes all nodes reload. Call it after the commit. If it fails, the nodes' next poll finds the change.
func (n *node) announce(ctx context.Context) error {
	return n.bus.Publish(ctx, broadcast.Message{Topic: reloadTopic})
}

// serveRollCall answers requests for the node's version. It waits for the broker.
func (n *node) serveRollCall(ctx context.Context) error {
	answer := func(ctx context.Context, request broadcast.Message) error {
		version := strconv.AppendInt(nil, n.settings.Value().Version, 10)
		return n.bus.Reply(ctx, request, broadcast.Message{Payload: version})
	}
	_, err := n.bus.Subscribe(ctx, rollCallTopic, broadcast.Handler{Message: answer}, broadcast.ReceiveOwn())
	return err
}

// close also ends the reloader.
func (n *node) close() error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return n.bus.Close(ctx)
}
