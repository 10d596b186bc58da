package main

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
)

const (
	settingsKey   = "current"
	rollCallTopic = "settings-roll-call"
)

type nodeOptions struct {
	name      string
	redis     rueidis.ClientOption
	prefix    string // of the cache's keys
	transport broadcast.Transport
	load      func(ctx context.Context, key string) (Settings, error)
}

// A node follows the settings. Each process of a service has one.
type node struct {
	bus    *broadcast.Bus
	client *nearcache.Client
	cache  *nearcache.Cache[Settings]

	settings atomic.Pointer[Settings] // what request handlers read
	reloads  atomic.Int64             // attempts, including the first load

	stopReloading context.CancelFunc
	reloading     sync.WaitGroup
}

// openNode returns a node that has loaded the settings.
func openNode(ctx context.Context, options nodeOptions) (*node, error) {
	bus, err := broadcast.New(broadcast.Options{Transport: options.transport, Origin: options.name})
	if err != nil {
		return nil, errors.Join(err, options.transport.Close(ctx))
	}
	client, err := nearcache.Open(ctx, nearcache.Options{Redis: options.redis, Prefixes: []string{options.prefix}})
	if err != nil {
		return nil, errors.Join(err, bus.Close(ctx))
	}
	lifetime, stop := context.WithCancel(context.Background())
	n := &node{bus: bus, client: client, stopReloading: stop}

	config := nearcache.Config[Settings]{Name: "settings", Prefix: options.prefix, Load: options.load}
	if n.cache, err = nearcache.New(client, config); err != nil {
		return nil, errors.Join(err, n.close())
	}
	r, err := newReloader(ctx, bus, n.reload)
	if err != nil {
		return nil, errors.Join(err, n.close())
	}
	n.reloading.Go(func() { r.run(lifetime) })

	_, err = bus.Subscribe(ctx, rollCallTopic, broadcast.Handler{Message: n.answerRollCall}, broadcast.ReceiveOwn())
	if err != nil {
		return nil, errors.Join(err, n.close())
	}
	return n, nil
}

// reload keeps the old settings if it fails.
func (n *node) reload(ctx context.Context) error {
	n.reloads.Add(1)
	// The message can overtake the invalidation. Without Fresh, L1 would then answer with the old settings.
	settings, err := n.cache.Get(ctx, settingsKey, nearcache.Fresh())
	if err != nil {
		return err
	}
	n.settings.Store(&settings)
	return nil
}

// announce makes all nodes reload. Call it after the commit, and again if it fails.
func (n *node) announce(ctx context.Context) error {
	if err := n.cache.Delete(ctx, settingsKey); err != nil {
		return err
	}
	return n.bus.Publish(ctx, broadcast.Message{Topic: reloadTopic})
}

func (n *node) answerRollCall(ctx context.Context, request broadcast.Message) error {
	version := strconv.AppendInt(nil, n.settings.Load().Version, 10)
	return n.bus.Reply(ctx, request, broadcast.Message{Payload: version})
}

// close stops the reloader and the handlers before the client that they use.
func (n *node) close() error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	n.stopReloading()
	n.reloading.Wait()
	busErr := n.bus.Close(ctx)
	return errors.Join(busErr, n.client.Close(ctx))
}
