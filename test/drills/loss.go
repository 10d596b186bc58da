package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// This file has the events in which Redis loses acknowledged writes.

// A primaryStep is one stage of such an event.
type primaryStep func(ctx context.Context, d *drill, primary *redistest.Server) error

// losingWrites returns an event in which Redis loses what it acknowledges between keep and fail. mend may be nil.
// Two further nodes of each typed client change rows meanwhile, and must agree with their database afterwards.
func losingWrites(keep, fail, mend primaryStep) func(context.Context, *drill) error {
	return func(ctx context.Context, d *drill) error {
		losses := map[*actor]*rig.Loss{}
		for _, a := range d.inPhase(steady) {
			if !a.client.typed() {
				continue
			}
			loss, closeNodes, err := a.prepareLoss(ctx)
			defer closeNodes()
			if err != nil {
				return err
			}
			losses[a] = loss
		}
		if err := d.outsider.pausing(ctx, func(old *redistest.Server) error {
			if err := keep(ctx, d, old); err != nil {
				return err
			}
			err := rig.Lose(ctx, func() error { return fail(ctx, d, old) }, slices.Collect(maps.Values(losses))...)
			if err != nil || mend == nil {
				return err
			}
			return mend(ctx, d, old)
		}); err != nil {
			return err
		}
		for a, loss := range losses {
			if err := a.judgeLoss(ctx, loss); err != nil {
				return err
			}
		}
		return nil
	}
}

// prepareLoss opens two nodes with the options of the actor's client. The caller closes them, also after an error.
func (a *actor) prepareLoss(ctx context.Context) (_ *rig.Loss, closeNodes func(), _ error) {
	var nodes []*nearcache.Client
	var closers []func(context.Context) error
	closeNodes = func() {
		ctx, cancel := context.WithTimeout(ctx, closeDeadline)
		defer cancel()
		for _, closeNode := range closers {
			_ = closeNode(ctx) // the actors' own nodes are the test of Close
		}
	}
	prefix := fmt.Sprintf("drill:loss:%s:", a.client.name)
	for range 2 {
		own := &tap{site: a.drill.site, dialTimeout: a.tap.dialTimeout}
		node, closeNode, err := openClient(ctx, a.typedOptions(own, prefix), a.client.announced)
		if err != nil {
			return nil, closeNodes, err
		}
		nodes, closers = append(nodes, node), append(closers, closeNode)
	}
	loss, err := rig.PrepareLoss(ctx, nodes[0], nodes[1], prefix)
	return loss, closeNodes, err
}

func (a *actor) judgeLoss(ctx context.Context, loss *rig.Loss) error {
	limit := workLimit
	if a.drill.untimed {
		limit = untimedLimit
	}
	wrong, destroyed, err := loss.Judge(ctx, limit)
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(wrong) > 0 {
		a.losses = append(a.losses, finding{lostInvalidation, fmt.Sprintf("%d reads, such as: %s", len(wrong), wrong[0])})
	}
	if len(destroyed) > 0 {
		a.losses = append(a.losses, finding{destroyedValue, fmt.Sprintf("%d, such as: %s", len(destroyed), destroyed[0])})
	}
	return err
}

func saveSnapshot(ctx context.Context, _ *drill, primary *redistest.Server) error {
	return rig.Do(ctx, primary, "SAVE")
}

// stopReplication needs no healing, because the primary never gets a replica again.
func stopReplication(ctx context.Context, _ *drill, primary *redistest.Server) error {
	_, err := rig.StopReplication(ctx, primary)
	return err
}

func crash(_ context.Context, _ *drill, primary *redistest.Server) error {
	primary.Kill()
	return nil
}

func failOverBySentinel(ctx context.Context, d *drill, _ *redistest.Server) error {
	d.strike()
	return d.sentinel.Failover(ctx)
}

func startAgain(ctx context.Context, d *drill, primary *redistest.Server) error {
	d.hold(ctx, time.Second)
	return primary.Restart(ctx)
}

func awaitSuccessor(ctx context.Context, d *drill, primary *redistest.Server) error {
	d.strike()
	err := rig.Retry(ctx, func() error {
		owner, err := d.primary(ctx)
		if owner == primary {
			return errors.New("drills: no replica has taken over")
		}
		return err
	})
	return errors.Join(err, d.cluster.AwaitStable(ctx))
}

func takeOverSoon(ctx context.Context, d *drill, _ *redistest.Server) error {
	d.hold(ctx, time.Second)
	return takeOver(ctx, d)
}
