package main

import (
	"context"
	"errors"
	"time"
)

// A quotaEvent disturbs warm nodes that run under a CPU limit. It returns when its cause is over.
type quotaEvent func(context.Context, *quotaDrill) error

const (
	nodePause  = 3 * time.Second
	redisHang  = 10 * time.Second
	spikeTimes = 3 // the usual rate
)

var quotaEvents = []*drillEvent{
	{name: "quota-pause", quota: pauseNodes, hasMargin: true},
	{name: "quota-hang", quota: hangRedis, hasMargin: true},
	{name: "quota-empty", quota: hangAndReturnEmpty},
	{name: "quota-spike", quota: spike(3 * time.Second)},
	{name: "quota-long-spike", quota: spike(6 * time.Second)},
	{name: "quota-flush", quota: flushRedis},
	{name: "quota-reset", quota: resetConnections},
}

func pauseNodes(_ context.Context, d *quotaDrill) error {
	d.paused.Store(true)
	time.Sleep(nodePause)
	d.paused.Store(false)
	return nil
}

func hangRedis(ctx context.Context, d *quotaDrill) error {
	primary, err := d.primary(ctx)
	if err != nil {
		return err
	}
	if err := primary.Pause(); err != nil {
		return err
	}
	time.Sleep(redisHang)
	return primary.Resume()
}

func hangAndReturnEmpty(ctx context.Context, d *quotaDrill) error {
	primary, err := d.primary(ctx)
	if err != nil {
		return err
	}
	if err := primary.Pause(); err != nil {
		return err
	}
	time.Sleep(redisHang)
	return d.loseData(ctx, func() error {
		primary.Kill()
		return primary.RestartEmpty(ctx)
	})
}

func spike(length time.Duration) quotaEvent {
	return func(_ context.Context, d *quotaDrill) error {
		d.spiking.Store(true)
		time.Sleep(length)
		d.spiking.Store(false)
		return nil
	}
}

func flushRedis(ctx context.Context, d *quotaDrill) error {
	primary, err := d.primary(ctx)
	if err != nil {
		return err
	}
	return d.loseData(ctx, func() error { return primary.Command(ctx, "FLUSHALL").Error() })
}

// resetConnections also writes a key, so that the nodes cannot keep their L1 after they have reconnected.
func resetConnections(ctx context.Context, d *quotaDrill) error {
	primary, err := d.primary(ctx)
	if err != nil {
		return err
	}
	d.paused.Store(true)
	defer d.paused.Store(false)
	time.Sleep(2 * quotaTick) // the nodes stop, and cannot reconnect before the write
	return errors.Join(cut(ctx, "", primary), primary.Command(ctx, "SET", poolKey(0), "changed").Error())
}
