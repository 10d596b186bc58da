package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/mirror"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

func openMirrored(ctx context.Context, a *actor) (*subject, error) {
	return openTyped(ctx, a, func(client *nearcache.Client, s *subject) (getter, error) {
		m, err := mirror.New(ctx, client, mirror.Config[*item]{Name: "mirror", Prefix: storedPrefix, Codec: rig.Codec, MaxBytes: a.drill.event.mirrorBytes})
		s.health = func() error { return errors.Join(healthOf(client), m.Stats().Err) }
		return reportingMirror{m, client, a}, err
	})
}

// A reportingMirror compares each read with what Health and Stats report.
type reportingMirror struct {
	*mirror.Mirror[*item]
	client *nearcache.Client
	actor  *actor
}

func (m reportingMirror) Get(ctx context.Context, key string, options ...nearcache.ReadOption) (*item, error) {
	if m.client.Health().Serving && m.Stats().Scans == 0 {
		m.actor.misreports("the node is serving, and its mirror has never loaded")
	}
	value, err := m.Mirror.Get(ctx, key, options...)
	if errors.Is(err, nearcache.ErrUnavailable) && ctx.Err() == nil && m.Stats().Err == nil {
		m.actor.misreports(fmt.Sprintf("Stats().Err is nil after a read has failed: %v", err))
	}
	return value, err
}

func (a *actor) misreports(what string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.misreport = cmp.Or(a.misreport, what)
}

// smallMirror holds the keys of a drill, but not those that useOtherDatabase writes.
const smallMirror = 64 << 10

// useOtherDatabase fills another database with keys under the tracked prefix, and then flushes it. Redis pushes both.
func useOtherDatabase(ctx context.Context, d *drill) error {
	option := d.servers()[0].AdminOption()
	option.SelectDB = 9
	other, err := rueidis.NewClient(option)
	if err != nil {
		return err
	}
	defer other.Close()
	write := other.B().Mset().KeyValue()
	for i := range 1000 {
		write = write.KeyValue(fmt.Sprint(storedPrefix, "elsewhere", i), "v")
	}
	err = other.Do(ctx, write.Build()).Error()
	d.hold(ctx, time.Second)
	return errors.Join(err, other.Do(ctx, other.B().Flushdb().Build()).Error())
}
