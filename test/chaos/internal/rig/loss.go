package rig

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/testenv/failovertest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// StopReplication lets the replicas of a primary catch up, and then cuts them off. A restart of the primary also heals
// that.
func StopReplication(ctx context.Context, primary *redistest.Server) (Heal, error) {
	if err := AwaitReplicated(ctx, primary); err != nil {
		return nil, err
	}
	heal := func(ctx context.Context) error {
		return Do(ctx, primary, "ACL", "SETUSER", redistest.AdminUser, "+@all")
	}
	if err := Do(ctx, primary, "ACL", "SETUSER", redistest.AdminUser, "-psync", "-sync"); err != nil {
		return nil, err
	}
	return heal, Do(ctx, primary, "CLIENT", "KILL", "TYPE", "replica")
}

// A Loss has the data of one failover that loses acknowledged writes. See package failovertest.
type Loss struct {
	writer *nearcache.Client
	rows   failovertest.Rows
	copies failovertest.OnlyCopies
	lasted time.Duration // from the first lost write until the primary had failed
}

// keysOfAKind is enough for each shard of a cluster to get some.
const keysOfAKind = 12

// PrepareLoss writes what Redis must hold before it begins to lose writes. The prefix must be new. The caller closes
// the Loss.
func PrepareLoss(ctx context.Context, writer, other *nearcache.Client, prefix string) (l *Loss, err error) {
	attempt := 0
	err = Retry(ctx, func() error {
		// A failed write leaves a pending deletion, so each attempt has its own keys.
		attempt++
		own := fmt.Sprintf("%s%d:", prefix, attempt)
		l = &Loss{writer: writer}
		err := l.rows.Fill(ctx, writer, other, own+"row:", keysOfAKind)
		if err == nil {
			err = l.copies.Plant(ctx, writer, other, own+"copy:", keysOfAKind)
		}
		if err != nil {
			return errors.Join(err, l.Close(ctx))
		}
		return nil
	})
	return l, err
}

// AddMirror gives the other node a mirror, whose keys the writer stores. The prefix must be new.
func (l *Loss) AddMirror(ctx context.Context, other *nearcache.Client, prefix string) error {
	return l.copies.PlantMirrored(ctx, l.writer, other, prefix)
}

// remembered is how long a node remembers an invalidation at least.
const remembered = 10 * time.Second

// Lose makes the writes that Redis is to lose, and then calls fail, which ends the primary's service.
func Lose(ctx context.Context, fail func() error, losses ...*Loss) error {
	began := time.Now()
	if err := Together(len(losses), func(i int) error { return losses[i].rows.Change(ctx) }); err != nil {
		return err
	}
	err := fail()
	for _, l := range losses {
		l.lasted = time.Since(began)
	}
	return err
}

// Judge waits until the reads agree with the database and the writer has nothing pending, at most for the limit.
// It returns the reads that still differ, and the values that the repeat has destroyed.
func (l *Loss) Judge(ctx context.Context, limit time.Duration) (wrong, destroyed []string, err error) {
	for deadline := time.Now().Add(limit); ; {
		wrong, err = l.rows.Wrong(ctx)
		settled := err == nil && len(wrong) == 0 && l.writer.Health().Undelivered.Keys == 0
		if settled || time.Now().After(deadline) || background.Pause(ctx, 100*time.Millisecond) != nil {
			break
		}
	}
	if err != nil {
		return nil, nil, err
	}
	if len(wrong) > 0 && l.lasted > remembered {
		return nil, nil, fmt.Errorf("the machine is too busy: Redis lost the writes of %v, and nodes remember %v", l.lasted, remembered)
	}
	err = Retry(ctx, func() (err error) {
		destroyed, err = l.copies.Destroyed(ctx)
		return err
	})
	return wrong, destroyed, err
}

// Close closes the caches of the Loss.
func (l *Loss) Close(ctx context.Context) error {
	return errors.Join(l.rows.Close(ctx), l.copies.Close(ctx))
}
