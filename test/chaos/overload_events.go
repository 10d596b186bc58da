package main

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// An overloadEvent makes the source, a node or Redis too slow for its work.
type overloadEvent struct {
	key          func(request int) int
	deadline     time.Duration // of each request; 0 is a second
	delaysPushes bool
	figure       *figure
	do           func(context.Context, *overloadDrill) error // serves duringEvent, and returns when the event is over
}

const (
	overloadLength = 5 * time.Second
	shortDeadline  = 500 * time.Millisecond
	orphanedKey    = -1 // its loader is killed
)

var overloadEvents = []*drillEvent{
	{name: "slow-source", overload: &overloadEvent{key: missEvery(1), figure: failuresAfterSlowSource, do: slowSource}},
	{name: "outage-overload", persistent: true, overload: &overloadEvent{key: missEvery(10), do: overloadByOutage}},
	{name: "dead-shard", topology: clustered, persistent: true, overload: &overloadEvent{key: missEvery(10), do: killShard}},
	{name: "nodes-frozen", overload: &overloadEvent{key: missEvery(10), deadline: shortDeadline, do: freezeAndThaw}},
	{name: "node-starved", overload: &overloadEvent{key: missEvery(10), deadline: shortDeadline, do: starveDuringImport}},
	{name: "loader-killed", overload: &overloadEvent{key: func(int) int { return orphanedKey }, do: killLoaders}},
	{name: "late-pushes", overload: &overloadEvent{
		key: heldKey, deadline: shortDeadline, delaysPushes: true, figure: failuresOfHeldItems, do: makePushesLate,
	}},
	{name: "slow-command", overload: &overloadEvent{ // the control outwaits the command
		key: missEvery(50), deadline: 3 * outage, figure: queriesDuringSlowCommand, do: slowCommand,
	}},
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

func (d *overloadDrill) setQueryTime(length time.Duration) error {
	return d.onAllSides(func(s side) error { return s.setQueryTime(length) })
}

func slowSource(ctx context.Context, d *overloadDrill) error {
	if err := d.setQueryTime(10 * usualQuery); err != nil {
		return err
	}
	d.serve(ctx, duringEvent, overloadLength)
	return d.setQueryTime(usualQuery)
}

// overloadByOutage takes Redis from a source that can answer only half of all requests.
func overloadByOutage(ctx context.Context, d *overloadDrill) error {
	if err := d.setQueryTime(2 * sourceConnections * requestPace); err != nil {
		return err
	}
	return d.serveWithout(ctx, d.servers()...)
}

func killShard(ctx context.Context, d *overloadDrill) error {
	primary, err := d.primary(ctx)
	if err != nil {
		return err
	}
	return d.serveWithout(ctx, primary)
}

func (d *overloadDrill) serveWithout(ctx context.Context, servers ...*redistest.Server) error {
	for _, s := range servers {
		s.Kill()
	}
	d.serve(ctx, duringEvent, overloadLength)
	return errors.Join(lists.Map(servers, func(s *redistest.Server) error { return s.Restart(ctx) })...)
}

func makePushesLate(ctx context.Context, d *overloadDrill) error {
	if err := d.onAllSides(func(s side) error { return s.setPushDelay(600 * time.Millisecond) }); err != nil {
		return err
	}
	d.serve(ctx, duringEvent, overloadLength)
	return d.onAllSides(func(s side) error { return s.setPushDelay(0) })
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
		mustEnd("requests", d.running.Wait)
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

// killLoaders kills a second instance of each side, while that loads the key that all requests then read.
func killLoaders(ctx context.Context, d *overloadDrill) error {
	if err := d.onAllSides(func(s side) error { return dieDuringLoad(ctx, s.config, d.keyName(orphanedKey)) }); err != nil {
		return err
	}
	d.serve(ctx, duringEvent, outage)
	return nil
}

func dieDuringLoad(ctx context.Context, config serviceConfig, key string) error {
	victim, err := startInstance(ctx, config)
	if err != nil {
		return err
	}
	defer victim.kill()
	if err := victim.setQueryTime(time.Hour); err != nil {
		return err
	}
	go func() { _, _ = victim.get(key, time.Hour) }() // the kill ends it
	return retry(ctx, func() error {
		if queries, err := victim.takeQueries(); queries == 0 {
			return errors.Join(errors.New("chaos: the load does not begin"), err)
		}
		return nil
	})
}

// slowCommand blocks the primary, as KEYS does on a large database.
func slowCommand(ctx context.Context, d *overloadDrill) error {
	primary, err := d.primary(ctx)
	if err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- doAt(ctx, primary, "DEBUG", "SLEEP", fmt.Sprint(outage.Seconds())) }()
	d.serve(ctx, duringEvent, outage+2*usualQuery) // the period includes the queries of the requests that have waited
	return <-ended
}
