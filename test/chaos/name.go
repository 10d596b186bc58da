package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// onName lists what befalls the name while its servers keep their roles.
var onName = []namedFault{
	{"name leads to both servers", leadFor(rig.ToBoth)},
	{"name flaps", leadFor(rig.Flapping)},
}

func leadFor(where rig.Leading) fault {
	return func(_ context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		f.name.Lead(where)
		return func(context.Context) error { f.name.Lead(rig.ToPrimary); return nil }, nil
	}
}

// moves lists how the servers behind the name change roles. Nothing that was acknowledged is lost: writes wait until the replica has
// everything.
var moves = []namedFault{
	{"failover", func(ctx context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		return nil, f.failover(ctx, 0)
	}},
	{"failover, the name follows late", func(ctx context.Context, f *fleet, e event) (func(context.Context) error, error) {
		return func(context.Context) error { return nil }, f.failover(ctx, e.Length)
	}},
	{"failover there and back", func(ctx context.Context, f *fleet, e event) (func(context.Context) error, error) {
		return func(ctx context.Context) error { return f.failover(ctx, 0) }, f.failover(ctx, 0)
	}},
	{"failover, the old primary falls behind", func(ctx context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		old, _ := f.name.Servers()
		if err := f.failover(ctx, 0); err != nil {
			return nil, err
		}
		heal := func(ctx context.Context) error {
			return errors.Join(old.Command(ctx, "CONFIG", "SET", "masterauth", redistest.AdminPassword).Error(), old.AwaitInSync(ctx))
		}
		// The new primary does not let it in any more.
		return heal, errors.Join(old.Command(ctx, "CONFIG", "SET", "masterauth", "wrong").Error(), f.do(ctx, "CLIENT", "KILL", "TYPE", "replica"))
	}},
	{"primary killed, its replica takes over", func(ctx context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		old, next := f.name.Servers()
		if err := f.do(ctx, "CLIENT", "PAUSE", strconv.FormatInt(faultLimit.Milliseconds(), 10), "WRITE"); err != nil {
			return nil, err
		}
		if err := rig.AwaitReplicated(ctx, old); err != nil {
			return nil, errors.Join(err, f.do(ctx, "CLIENT", "UNPAUSE"))
		}
		old.Kill()
		if err := next.Command(ctx, "REPLICAOF", "NO", "ONE").Error(); err != nil {
			return nil, err
		}
		f.name.Move(0)
		return func(ctx context.Context) error {
			// Nobody finds it before it is a replica.
			f.name.Hide(true)
			defer f.name.Hide(false)
			if err := old.Restart(ctx); err != nil {
				return err
			}
			return errors.Join(follow(ctx, old, next), f.restoreUser(ctx))
		}, f.outside.renew(ctx)
	}},
}

// failover has the primary and the replica change roles, and then the name follows.
func (f *fleet) failover(ctx context.Context, spread time.Duration) error {
	if err := f.name.Failover(ctx, spread); err != nil {
		return err
	}
	return f.outside.renew(ctx)
}

// follow makes a server the replica of another, and waits until it has its data.
func follow(ctx context.Context, replica, primary *redistest.Server) error {
	if err := replica.Command(ctx, "REPLICAOF", rig.Loopback, strconv.Itoa(primary.Port())).Error(); err != nil {
		return fmt.Errorf("chaos: REPLICAOF: %w", err)
	}
	return replica.AwaitInSync(ctx)
}
