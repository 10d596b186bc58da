package main

import (
	"context"
	"errors"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
)

// A node is what a process of your service would be: a bus, a client on it, and a typed cache for each kind of row.
type node struct {
	bus      *broadcast.Bus
	client   *nearcache.Client
	airports *nearcache.Cache[string]
	database *database
}

// openNode opens a node. With a bound above 0, no read is staler than that, however slow the broker is.
func openNode(ctx context.Context, name string, transport broadcast.Transport, database *database, bound time.Duration) (_ *node, err error) {
	n := &node{database: database}
	if n.bus, err = broadcast.New(broadcast.Options{Transport: transport, Origin: name}); err != nil {
		return nil, errors.Join(err, transport.Close(ctx))
	}
	options := nearcache.Options{Bus: n.bus}
	if bound > 0 {
		options.Tracking, options.MaxStaleness = nearcache.RequireBus, bound
	}
	if n.client, err = nearcache.Open(ctx, options); err != nil {
		return nil, errors.Join(err, n.close(ctx))
	}
	n.airports, err = nearcache.New(n.client, nearcache.Config[string]{
		Name:   "airports",
		Prefix: "airport:",
		Load:   database.name,
	})
	if err != nil {
		return nil, errors.Join(err, n.close(ctx))
	}
	return n, nil
}

// rename updates a row, and then invalidates it on every node. In the other order, a node could load the old row again.
// It returns the time of the commit.
func (n *node) rename(ctx context.Context, code, name string) (updated time.Time, err error) {
	n.database.rename(code, name)
	updated = time.Now()
	// If Invalidate fails, other nodes may keep the old row until its TTL ends. So repeat it.
	return updated, n.airports.Invalidate(ctx, code)
}

func (n *node) close(ctx context.Context) error {
	var failures []error
	if n.client != nil {
		failures = append(failures, n.client.Close(ctx))
	}
	return errors.Join(append(failures, n.bus.Close(ctx))...)
}
