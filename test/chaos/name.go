package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A name is what nodes connect to. Behind it stands one server, or a primary and its replica that take turns. Then the name leads to the
// primary, and moves when the two change roles. A connection that was made before stays where it is.
type name struct {
	mu      sync.Mutex
	primary *redistest.Server
	replica *redistest.Server // nil if there is one server
	leads   leading
	moved   time.Time
	spread  time.Duration // how much later than the first wire the last one sees a move
	dialed  int
	hidden  bool // the replica cannot be reached
}

// leading says where a name leads.
type leading int

const (
	toPrimary leading = iota
	toBoth            // in turn, as several A records or a balancing proxy do
	flapping          // to one and then to the other, every flapTime
)

const flapTime = 50 * time.Millisecond

// resolve returns the address that a wire connects to now. late, from 0 to 1, is how late this wire sees a move.
func (n *name) resolve(late float64) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.dialed++
	elsewhere := false
	switch n.leads {
	case toBoth:
		elsewhere = n.dialed%2 == 0
	case flapping:
		elsewhere = time.Since(n.moved)/flapTime%2 == 1
	case toPrimary:
		elsewhere = time.Since(n.moved) < time.Duration(late*float64(n.spread))
	}
	if elsewhere && n.replica != nil && !n.hidden {
		return n.replica.Addr()
	}
	return n.primary.Addr()
}

func (n *name) lead(where leading) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.leads = where
}

// hide says whether the replica can be reached.
func (n *name) hide(hidden bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hidden = hidden
}

// servers returns who has which role; the replica is nil if there is one server.
func (n *name) servers() (primary, replica *redistest.Server) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.primary, n.replica
}

// move makes the name lead to the former replica.
func (n *name) move(spread time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.primary, n.replica = n.replica, n.primary
	n.moved, n.spread = time.Now(), spread
}

// onName lists what befalls the name while its servers keep their roles.
var onName = []namedFault{
	{"name leads to both servers", leadFor(toBoth)},
	{"name flaps", leadFor(flapping)},
}

func leadFor(where leading) fault {
	return func(_ context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		f.name.lead(where)
		return func(context.Context) error { f.name.lead(toPrimary); return nil }, nil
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
		old, _ := f.name.servers()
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
		old, next := f.name.servers()
		if err := f.do(ctx, "CLIENT", "PAUSE", strconv.FormatInt(faultLimit.Milliseconds(), 10), "WRITE"); err != nil {
			return nil, err
		}
		if err := awaitReplicated(ctx, old); err != nil {
			return nil, errors.Join(err, f.do(ctx, "CLIENT", "UNPAUSE"))
		}
		old.Kill()
		if err := next.Command(ctx, "REPLICAOF", "NO", "ONE").Error(); err != nil {
			return nil, err
		}
		f.name.move(0)
		return func(ctx context.Context) error {
			// Nobody finds it before it is a replica.
			f.name.hide(true)
			defer f.name.hide(false)
			if err := old.Restart(ctx); err != nil {
				return err
			}
			return errors.Join(follow(ctx, old, next), f.restoreUser(ctx))
		}, f.outside.renew(ctx)
	}},
}

// failover has the primary and the replica change roles, and then the name follows.
func (f *fleet) failover(ctx context.Context, spread time.Duration) error {
	if err := f.name.failover(ctx, spread); err != nil {
		return err
	}
	return f.outside.renew(ctx)
}

func (n *name) failover(ctx context.Context, spread time.Duration) error {
	old, next := n.servers()
	if err := next.AwaitInSync(ctx); err != nil {
		return err
	}
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		info, err := old.Command(ctx, "INFO", "replication").ToString()
		if err == nil && redistest.InfoField(info, "role") == "slave" && redistest.InfoField(info, "master_link_status") == "up" {
			break
		}
		if err == nil && redistest.InfoField(info, "master_failover_state") == "no-failover" {
			// Refused until the primary knows that the replica follows.
			err = old.Command(ctx, "FAILOVER", "TO", loopback, strconv.Itoa(next.Port()), "TIMEOUT", "5000").Error()
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("chaos: the servers do not change roles: %w; %q", errors.Join(ctx.Err(), err), info)
		}
	}
	n.move(spread)
	return nil
}

// follow makes a server the replica of another, and waits until it has its data.
func follow(ctx context.Context, replica, primary *redistest.Server) error {
	if err := replica.Command(ctx, "REPLICAOF", loopback, strconv.Itoa(primary.Port())).Error(); err != nil {
		return fmt.Errorf("chaos: REPLICAOF: %w", err)
	}
	return replica.AwaitInSync(ctx)
}

// awaitReplicated waits until each replica of a primary has everything that was written before the call. Nobody writes but those who write beats.
func awaitReplicated(ctx context.Context, primary *redistest.Server) error {
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	everything := int64(-1)
	for {
		info, err := primary.Command(ctx, "INFO", "replication").ToString()
		if err != nil {
			return fmt.Errorf("chaos: INFO: %w", err)
		}
		if everything < 0 {
			if everything, err = strconv.ParseInt(redistest.InfoField(info, "master_repl_offset"), 10, 64); err != nil {
				return fmt.Errorf("chaos: INFO: %w", err)
			}
		}
		if replicatedTo(info) >= everything {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("chaos: no replica has everything up to %d: %q: %w", everything, info, context.Cause(ctx))
		}
	}
}

// replicatedTo returns how far the replica has come that is furthest behind; -1 if there is none, or one is not online.
func replicatedTo(info string) int64 {
	least := int64(-1)
	for i := 0; ; i++ {
		replica := redistest.InfoField(info, fmt.Sprint("slave", i))
		if replica == "" {
			return least
		}
		_, rest, _ := strings.Cut(replica, "offset=")
		offset, err := strconv.ParseInt(strings.Split(rest, ",")[0], 10, 64)
		if err != nil || !strings.Contains(replica, "state=online") {
			return -1
		}
		if i == 0 || offset < least {
			least = offset
		}
	}
}
