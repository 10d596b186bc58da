package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// This file has the failovers that lose acknowledged writes.

// losingWrites cuts off the replicas of a primary, lets one node change rows, and calls fail and then mend. That node
// and another must then agree with the database.
//
// The fleet's writers pause until the primary is replaced, because Redis is the source of their keys. So the oracle
// also shows that no repeated invalidation deletes one of those.
func (f *topologyFleet) losingWrites(ctx context.Context, primary *redistest.Server, fail, mend func() error) (err error) {
	f.losses++
	order := f.pick.rng.Perm(len(f.nodes))
	writer, other := f.nodes[order[0]], f.nodes[order[1]]
	loss, err := rig.PrepareLoss(ctx, writer.client, other.client, fmt.Sprintf("%sloss%d:", keySpace, f.losses))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, loss.Close(ctx)) }()
	if err := f.whileNobodyWrites(func() error {
		heal, err := rig.StopReplication(ctx, primary)
		if err != nil {
			return err
		}
		if err := rig.Lose(ctx, fail, loss); err != nil {
			return err
		}
		if err := mend(); err != nil {
			return err
		}
		return errors.Join(heal(ctx), f.calm(ctx))
	}); err != nil {
		return err
	}
	wrong, destroyed, err := loss.Judge(ctx, rig.Patience)
	f.lostInvalidations += uint64(len(wrong))
	f.bystanders.harmed.Add(uint64(len(destroyed)))
	for _, found := range [][]string{wrong, destroyed} {
		for _, text := range found[:min(len(found), shownViolations)] {
			fmt.Printf("after a failover that lost writes of node %d: %s  seed %d\n", writer.ID, text, f.seed)
		}
	}
	return err
}

func (d clusterDeployment) killLosingWrites(ctx context.Context, f *topologyFleet) error {
	primary, replica, err := d.primary(ctx, f.pick.rng)
	if err != nil {
		return err
	}
	return f.losingWrites(ctx, primary, func() error { primary.Kill(); return nil }, func() error {
		if err := d.AwaitPromotion(ctx, replica); err != nil {
			return err
		}
		return primary.Restart(ctx)
	})
}

func (d sentinelDeployment) failOverLosingWrites(ctx context.Context, f *topologyFleet) error {
	primary, err := d.Primary(ctx)
	if err != nil {
		return err
	}
	return f.losingWrites(ctx, primary, func() error { return d.Failover(ctx) }, func() error { return nil })
}

func (d sentinelDeployment) killLosingWrites(ctx context.Context, f *topologyFleet) error {
	primary, err := d.Primary(ctx)
	if err != nil {
		return err
	}
	return f.losingWrites(ctx, primary, func() error { primary.Kill(); return nil }, func() error {
		if err := d.AwaitPrimaryOtherThan(ctx, primary); err != nil {
			return err
		}
		return primary.Restart(ctx)
	})
}
