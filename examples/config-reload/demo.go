package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
)

// patience ends the demonstration when something that must come does not.
const patience = time.Minute

func run(ctx context.Context, out io.Writer, transport, address string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	server, err := nearcache.ParseURL(redisURL(address))
	if err != nil {
		return err
	}
	db := &database{settings: Settings{Version: 1, RateLimit: 100}}
	var nodes []*node
	var wires []*wire
	defer func() {
		for _, n := range nodes {
			err = errors.Join(err, n.close())
		}
	}()
	join := func() error {
		w, redis := new(wire), server.Redis
		redis.DialCtxFn = w.dial
		t, err := newTransport(transport, redis)
		if err != nil {
			return err
		}
		name := fmt.Sprintf("node-%d", len(nodes))
		n, err := openNode(ctx, nodeOptions{name: name, transport: t, load: w.loadFrom(db)})
		if err != nil {
			return err
		}
		nodes, wires = append(nodes, n), append(wires, w)
		return n.serveRollCall(ctx)
	}

	fmt.Fprintf(out, "%s, Redis at %s\n", transport, server.Redis.InitAddress[0])
	for range 3 {
		if err := join(); err != nil {
			return err
		}
	}
	fmt.Fprintf(out, "three nodes begin with version %d\n", nodes[0].settings.Value().Version)

	time.Sleep(time.Second) // each node reloads once it has subscribed, and reloads are a second apart
	began := time.Now()
	now := db.commit(func(s *Settings) { s.RateLimit = 50 })
	if err := nodes[0].announce(ctx); err != nil {
		return err
	}
	if err := awaitSettings(ctx, nodes, now); err != nil {
		return err
	}
	fmt.Fprintf(out, "node-0 lowers the rate limit to %d: all have version %d after %v\n",
		now.RateLimit, now.Version, since(began))

	if err := rollCall(ctx, out, nodes[0], len(nodes)); err != nil {
		return err
	}

	wires[2].cut()
	now = db.commit(func(s *Settings) { s.Maintenance = true })
	if err := nodes[1].announce(ctx); err != nil {
		return err
	}
	if err := awaitSettings(ctx, nodes[:2], now); err != nil {
		return err
	}
	fmt.Fprintf(out, "node-2 is cut off; node-1 announces maintenance: node-2 is at version %d, the others at %d\n",
		nodes[2].settings.Value().Version, now.Version)
	wires[2].mend()
	began = time.Now()
	if err := awaitSettings(ctx, nodes, now); err != nil {
		return err
	}
	fmt.Fprintf(out, "node-2 is back: it has version %d after %v\n", now.Version, since(began))

	if err := join(); err != nil {
		return err
	}
	if err := awaitSettings(ctx, nodes, now); err != nil {
		return err
	}
	fmt.Fprintf(out, "node-3 starts, and has version %d\n\n", now.Version)

	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "node\tversion\trate limit")
	for _, n := range nodes {
		fmt.Fprintf(table, "%s\t%d\t%d\n", n.bus.Origin(), n.settings.Value().Version, n.settings.Value().RateLimit)
	}
	return table.Flush()
}

func since(t time.Time) time.Duration { return time.Since(t).Round(time.Millisecond) }

func await(ctx context.Context, condition func() bool) error {
	for !condition() {
		select {
		case <-time.After(time.Millisecond):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

func awaitSettings(ctx context.Context, nodes []*node, want Settings) error {
	for _, n := range nodes {
		if err := await(ctx, func() bool { return n.settings.Value() == want }); err != nil {
			return fmt.Errorf("%s has %+v instead of %+v: %w", n.bus.Origin(), n.settings.Value(), want, err)
		}
	}
	return nil
}

// rollCall asks all nodes for their version.
func rollCall(ctx context.Context, out io.Writer, asking *node, nodes int) error {
	// Request waits only for known subscribers, and these nodes have just started.
	if err := await(ctx, func() bool { return len(asking.bus.Presence(rollCallTopic)) >= nodes }); err != nil {
		return err
	}
	replies, err := asking.bus.Request(ctx, broadcast.Message{Topic: rollCallTopic})
	if err != nil {
		return err
	}
	slices.SortFunc(replies.Messages, func(a, b broadcast.Message) int { return cmp.Compare(a.Origin, b.Origin) })
	fmt.Fprint(out, "roll call:")
	for _, reply := range replies.Messages {
		fmt.Fprintf(out, " %s has %s", reply.Origin, reply.Payload)
	}
	fmt.Fprintf(out, ", %d are missing\n", len(replies.Missing))
	return nil
}
