package main

import (
	"context"
	"fmt"
	"slices"
)

// startAfterLongRun opens the nodes, and fills Redis and the local caches. Of the cold users, Redis gets only those
// that the turns read.
func (t *tailShop) startAfterLongRun(ctx context.Context, turns int) error {
	held := t.scenario.heldAfterLongRun()
	inRedis := slices.Concat(t.scenario.coldIDs(turns), slices.Concat(held[:]...))
	slices.Sort(inRedis)
	if _, err := t.addNodeWith(ctx, slices.Compact(inRedis)); err != nil {
		return err
	}
	t.closeNodes() // that node has only filled Redis
	if t.library.id == nearID {
		if err := t.fitNearBudget(ctx, held[0]); err != nil {
			return err
		}
	}
	for _, ids := range held {
		node, err := t.addNodeWith(ctx, ids)
		if err != nil {
			return err
		}
		if err := checkNothingEvicted(node); err != nil {
			return err
		}
	}
	return nil
}

// addNodeWith adds a node, and lets it read users in their order.
func (t *tailShop) addNodeWith(ctx context.Context, ids []string) (shopNode, error) {
	node, err := t.addNode(ctx)
	if err != nil {
		return nil, err
	}
	const usersPerBatch = 200
	for ids := range slices.Chunk(ids, usersPerBatch) {
		batch := batchOf(ids)
		if err := batch.read(ctx, node); err != nil {
			return nil, err
		}
	}
	return node, nil
}

// fitNearBudget gives L1 just enough room for some users that Redis holds. It measures their size on a temporary node.
// L1's tables depend on the budget, so a second node repeats the measurement with the first result.
func (t *tailShop) fitNearBudget(ctx context.Context, ids []string) error {
	const withSlack = 1.02 // L1 evicts shortly before it is full
	for range 2 {
		node, err := t.addNodeWith(ctx, ids)
		if err != nil {
			return err
		}
		used := node.(*nearShop).client.Stats().Local.Bytes
		t.nearBytes = int64(withSlack * float64(used))
		t.closeNodes()
	}
	return nil
}

// checkNothingEvicted fails if L1 was too small for the hot users. It accepts the nodes of the other libraries.
func checkNothingEvicted(node shopNode) error {
	near, isNear := node.(*nearShop)
	if !isNear {
		return nil
	}
	local := near.client.Stats().Local
	if local.Evictions.Capacity+local.Evictions.Rejected > 0 {
		return fmt.Errorf("the hot users do not fit into L1: %+v", local)
	}
	return nil
}
