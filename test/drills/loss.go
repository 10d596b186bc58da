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
		for _, closeNode := range closers {
			closeFurtherNode(ctx, closeNode)
		}
	}
	prefix := fmt.Sprintf("drill:loss:%s:", a.client.name)
	for range 2 {
		node, closeNode, err := a.openFurtherNode(ctx, prefix)
		if err != nil {
			return nil, closeNodes, err
		}
		nodes, closers = append(nodes, node), append(closers, closeNode)
	}
	loss, err := rig.PrepareLoss(ctx, nodes[0], nodes[1], prefix)
	if allowsMirrors := !a.client.announced && !a.client.byKey; err == nil && allowsMirrors {
		err = loss.AddMirror(ctx, nodes[1], prefix+"mirrored:")
	}
	return loss, closeNodes, err
}

// openFurtherNode opens a node with the options of the actor's client.
func (a *actor) openFurtherNode(ctx context.Context, prefix string) (*nearcache.Client, func(context.Context) error, error) {
	own := &tap{site: a.drill.site, dialTimeout: a.tap.dialTimeout}
	return openClient(ctx, a.typedOptions(own, prefix), a.client.announced)
}

func closeFurtherNode(ctx context.Context, closeNode func(context.Context) error) {
	ctx, cancel := context.WithTimeout(ctx, closeDeadline)
	defer cancel()
	_ = closeNode(ctx) // the actors' own nodes are the test of Close
}

// lossLimit is how long a node may take to deliver its invalidations to a new primary.
func (d *drill) lossLimit() time.Duration { return d.limit(workLimit) }

func (a *actor) judgeLoss(ctx context.Context, loss *rig.Loss) error {
	wrong, destroyed, err := loss.Judge(ctx, a.drill.lossLimit())
	if len(wrong) > 0 {
		a.recordLoss(lostInvalidation, fmt.Sprintf("%d reads, such as: %s", len(wrong), wrong[0]))
	}
	if len(destroyed) > 0 {
		a.recordLoss(destroyedValue, fmt.Sprintf("%d, such as: %s", len(destroyed), destroyed[0]))
	}
	return err
}

func (a *actor) recordLoss(broken check, text string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.losses = append(a.losses, finding{broken, text})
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

// keepAnswering leaves a primary running that is cut off from its replica.
func keepAnswering(context.Context, *drill, *redistest.Server) error { return nil }

// takeOverLate replaces the primary after more than the 10 s for which nodes remember replicated invalidations.
func takeOverLate(ctx context.Context, d *drill, primary *redistest.Server) error {
	d.hold(ctx, 13*time.Second)
	primary.Kill()
	return takeOver(ctx, d)
}
