package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// This file has the events that follow single deletions through a failover.

// A deleter is a further node of an actor's client. Its cache has a loader.
type deleter struct {
	actor  *actor
	prefix string
	cache  *nearcache.Cache[string]
	close  func(context.Context) error
}

type deleters []*deleter

// each calls do for all deleters at once.
func (all deleters) each(do func(*deleter) error) error {
	return rig.Together(len(all), func(i int) error { return do(all[i]) })
}

// withDeleters returns an event that has a deleter for each typed client.
func withDeleters(do func(context.Context, *drill, deleters) error) func(context.Context, *drill) error {
	return func(ctx context.Context, d *drill) error {
		var all deleters
		for _, a := range d.inPhase(steady) {
			if !a.client.typed() {
				continue
			}
			prefix := fmt.Sprintf("drill:deleter:%s:", a.client.name)
			node, closeNode, err := a.openFurtherNode(ctx, prefix)
			if err != nil {
				return err
			}
			defer closeFurtherNode(ctx, closeNode)
			cache, err := nearcache.New(node, nearcache.Config[string]{
				Name: "rows", Prefix: prefix, Codec: nearcache.String(),
				Load: func(context.Context, string) (string, error) { return "", nearcache.ErrNotFound },
			})
			if err != nil {
				return err
			}
			all = append(all, &deleter{actor: a, prefix: prefix, cache: cache, close: closeNode})
		}
		return do(ctx, d, all)
	}
}

// delete returns when Redis has acknowledged the deletion.
func (n *deleter) delete(ctx context.Context, key string) error {
	return rig.Retry(ctx, func() error { return n.cache.Delete(ctx, key) })
}

func (n *deleter) exists(ctx context.Context, key string) (bool, error) {
	primary, err := n.actor.drill.primary(ctx)
	if err != nil {
		return false, err
	}
	return primary.Command(ctx, "EXISTS", n.prefix+key).AsBool()
}

// drain ends the primary and the deleters together. Close must deliver their pending deletions to the new primary.
func drain(ctx context.Context, d *drill, all deleters) error {
	return d.outsider.pausing(ctx, func(old *redistest.Server) error {
		err := all.each(func(n *deleter) error { return rig.Do(ctx, old, "SET", n.prefix+"k", "old") })
		if err = errors.Join(err, rig.AwaitReplicated(ctx, old)); err != nil {
			return err
		}
		old.Kill()
		d.strike()
		if err := all.each(func(n *deleter) error {
			if err := n.cache.Delete(ctx, "k"); !errors.Is(err, nearcache.ErrPending) {
				return errors.Join(errors.New("drills: the deletion is not pending"), err)
			}
			return nil
		}); err != nil {
			return err
		}

		closing, cancel := context.WithTimeout(ctx, d.lossLimit())
		defer cancel()
		closed := make(chan error, 1)
		go func() { closed <- all.each(func(n *deleter) error { return n.close(closing) }) }()
		err = d.sentinel.Failover(ctx)
		closeErr := <-closed
		if err != nil {
			return err
		}
		return all.each(func(n *deleter) error {
			exists, err := n.exists(ctx, "k")
			if exists {
				n.actor.recordLoss(lostInvalidation, fmt.Sprintf("the new primary has a deleted key after Close: %v", closeErr))
			}
			return err
		})
	})
}

// failBack swaps the roles behind a name twice. The first primary's new deletions must not be repeated.
func failBack(ctx context.Context, d *drill, all deleters) error {
	deleteEarlier := func(n *deleter) error { return n.delete(ctx, "earlier") }
	for range 2 {
		if err := errors.Join(all.each(deleteEarlier), nameFailover(ctx, d)); err != nil {
			return err
		}
	}
	primary, _ := d.name.Servers()
	return all.each(func(n *deleter) error {
		// The first deletion makes sure that the node has left the second primary.
		err := errors.Join(deleteEarlier(n), n.delete(ctx, "k"), rig.Do(ctx, primary, "SET", n.prefix+"k", "later"))
		if err != nil {
			return err
		}
		d.hold(ctx, time.Second)
		exists, err := n.exists(ctx, "k")
		if err == nil && !exists {
			n.actor.recordLoss(destroyedValue, "a deletion from after the failback was repeated")
		}
		return err
	})
}
