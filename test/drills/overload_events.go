package main

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// An overloadEvent needs real processes or a real cluster. test/loads has the other overloads.
type overloadEvent struct {
	key      func(request int) int
	deadline time.Duration                               // of each request; 0 is a second
	do       func(context.Context, *overloadDrill) error // serves duringEvent, and returns when the event is over
}

const (
	overloadLength = 5 * time.Second
	shortDeadline  = 500 * time.Millisecond
)

var overloadEvents = []*drillEvent{
	{name: "dead-shard", topology: clustered, persistent: true, overload: &overloadEvent{key: missEvery(10), do: killShard}},
	{name: "nodes-frozen", overload: &overloadEvent{key: missEvery(10), deadline: shortDeadline, do: freezeAndThaw}},
	{name: "node-starved", overload: &overloadEvent{key: missEvery(10), deadline: shortDeadline, do: starveDuringImport}},
}

func heldKey(request int) int { return request % heldKeys }

// missEvery has every nth request read a new key, and the others a held one.
func missEvery(n int) func(int) int {
	return func(request int) int {
		if request%n == 0 {
			return heldKeys + request
		}
		return heldKey(request)
	}
}

func killShard(ctx context.Context, d *overloadDrill) error {
	primary, err := d.primary(ctx)
	if err != nil {
		return err
	}
	primary.Kill()
	d.serve(ctx, duringEvent, overloadLength)
	return primary.Restart(ctx)
}

// freeze stops the instances for a while.
func (d *overloadDrill) freeze(length time.Duration, meanwhile func() error) error {
	err := d.onAllSides(func(s side) error { return s.command.Process.Signal(syscall.SIGSTOP) })
	time.Sleep(length)
	if meanwhile != nil {
		err = errors.Join(err, meanwhile())
	}
	return errors.Join(err, d.onAllSides(func(s side) error { return s.command.Process.Signal(syscall.SIGCONT) }))
}

// freezeAndThaw freezes the instances between requests, as Lambda does. The second time, Redis closes their connections.
func freezeAndThaw(ctx context.Context, d *overloadDrill) error {
	closeConnections := func() error { return cut(ctx, "", d.servers()...) }
	for _, meanwhile := range []func() error{nil, closeConnections} {
		rig.MustEnd("requests", d.running.Wait)
		if err := d.freeze(outage, meanwhile); err != nil {
			return err
		}
		d.serve(ctx, duringEvent, time.Second)
	}
	return nil
}

// starveDuringImport lets the instances run for a tenth of the time, as a CPU quota does. Meanwhile another program
// writes up to 100,000 keys a second under the tracked prefix.
func starveDuringImport(ctx context.Context, d *overloadDrill) error {
	importer, err := rueidis.NewClient((&tap{site: d.site, unhindered: true}).rueidisOption())
	if err != nil {
		return err
	}
	defer importer.Close()
	batch := 0
	stopImport := repeatUntilStopped(ctx, 20*time.Millisecond, func() error {
		batch++
		command := importer.B().Mset().KeyValue()
		for key := range 2000 {
			command = command.KeyValue(fmt.Sprintf("%simport:{%d}:%d", loadedPrefix, batch%10, key), "imported")
		}
		return importer.Do(ctx, command.Build()).Error()
	})
	stopQuota := repeatUntilStopped(ctx, 10*time.Millisecond, func() error { return d.freeze(90*time.Millisecond, nil) })
	d.serve(ctx, duringEvent, overloadLength)
	return errors.Join(stopImport(), stopQuota())
}
