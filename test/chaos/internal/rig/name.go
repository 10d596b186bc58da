package rig

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A Name is what nodes connect to. Behind it stands one server, or a primary and its replica that take turns. Then the name leads to the
// primary, and moves when the two change roles. A connection that was made before stays where it is.
type Name struct {
	mu      sync.Mutex
	primary *redistest.Server
	replica *redistest.Server // nil if there is one server
	leads   Leading
	moved   time.Time
	spread  time.Duration // how much later than the first wire the last one sees a move
	dialed  int
	hidden  bool // the replica cannot be reached
}

// Leading says where a name leads.
type Leading int

// The places to which a name can lead.
const (
	ToPrimary Leading = iota
	ToBoth            // in turn, as several A records or a balancing proxy do
	Flapping          // to one and then to the other, every flapTime
)

const flapTime = 50 * time.Millisecond

// Resolve returns the address that a wire connects to now. late, from 0 to 1, is how late this wire sees a move.
func (n *Name) Resolve(late float64) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.dialed++
	elsewhere := false
	switch n.leads {
	case ToBoth:
		elsewhere = n.dialed%2 == 0
	case Flapping:
		elsewhere = time.Since(n.moved)/flapTime%2 == 1
	case ToPrimary:
		elsewhere = time.Since(n.moved) < time.Duration(late*float64(n.spread))
	}
	if elsewhere && n.replica != nil && !n.hidden {
		return n.replica.Addr()
	}
	return n.primary.Addr()
}

// Lead says where new connections go.
func (n *Name) Lead(where Leading) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.leads = where
}

// Hide says whether the replica can be reached.
func (n *Name) Hide(hidden bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hidden = hidden
}

// Servers returns who has which role; the replica is nil if there is one server.
func (n *Name) Servers() (primary, replica *redistest.Server) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.primary, n.replica
}

// Move makes the name lead to the former replica.
func (n *Name) Move(spread time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.primary, n.replica = n.replica, n.primary
	n.moved, n.spread = time.Now(), spread
}

// Assign gives the roles to servers. The replica may be nil.
func (n *Name) Assign(primary, replica *redistest.Server) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.primary, n.replica = primary, replica
}

// Failover has the primary and the replica change roles, and then moves the name.
func (n *Name) Failover(ctx context.Context, spread time.Duration) error {
	old, next := n.Servers()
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
			err = old.Command(ctx, "FAILOVER", "TO", Loopback, strconv.Itoa(next.Port()), "TIMEOUT", "5000").Error()
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("the servers do not change roles: %w; %q", errors.Join(ctx.Err(), err), info)
		}
	}
	n.Move(spread)
	return nil
}
