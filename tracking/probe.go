package tracking

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/wire/keyslot"
	"github.com/go-nearcache/nearcache/internal/wire/lua"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// Probe verifies that writes under prefix cause invalidations. It opens its own tracking connection, sets and deletes a
// key on another connection, in the database SelectDB, and fences. Every client that tracks the prefix receives a push
// for "<prefix>nearcache:probe:<random>". In a cluster, the server must own the slot of some such key.
//
// No other client sees the key if the user may run DEL, and EVAL or MULTI. Otherwise the key has a TTL of one
// millisecond.
//
// Probe returns nil if the invalidation arrived. Otherwise the error wraps
//
//   - an error of [Open];
//   - [ErrProbeRefused] if the key could not be written: the ACL denies it, or the server is read-only or out of
//     memory;
//   - [ErrNoTracking] if all commands succeeded but no push arrived. A proxy then drops pushes, or routes the two
//     connections to different servers.
func Probe(ctx context.Context, redis rueidis.ClientOption, prefix string) error {
	handler := &probeHandler{key: prefix + "nearcache:probe:" + rand.Text()}
	options := Options{
		Redis: redis, Prefixes: []string{prefix}, Handler: handler,
		Deadline: rueidis.DefaultDialTimeout, // generous, because no cache depends on this connection
	}
	t, err := Open(ctx, options)
	if errors.Is(err, ErrClusterNode) {
		var first sync.Once // moves the key into one of the node's slots, before any push is delivered
		options.Topology = func(topology Topology) { first.Do(func() { handler.key = topology.ownKey(handler.key) }) }
		t, err = Open(ctx, options)
	}
	if err != nil {
		return err
	}
	defer t.Close(ctx)
	if handler.key == "" {
		return &LinkError{
			Address: t.options.Redis.InitAddress[0], Step: "probe", Kind: ErrProbeRefused,
			Cause: fmt.Errorf("the node owns the slot of no key under %q", prefix), Advice: "probe another one",
		}
	}
	if err := t.writeProbe(ctx, handler.key); err != nil {
		return err
	}
	// After a fence, no push for the write can still be in flight.
	if err := t.Fence(ctx); err != nil {
		return err
	}
	if handler.lost.Load() {
		return downError(t.Status().LastError) // the push may have been lost with the connection
	}
	if !handler.invalidated.Load() {
		return &LinkError{
			Address: t.options.Redis.InitAddress[0], Step: "probe", Kind: ErrNoTracking,
			Cause: fmt.Errorf("CLIENT TRACKING was accepted, but a write under %q caused no invalidation", prefix),
			Advice: "connect to the server itself: " +
				"the proxy before it does not pass pushes on, or leads to several servers",
		}
	}
	return nil
}

// ownKey returns a key with the given prefix in a slot of the node t.Self, or "" if it finds none.
func (t Topology) ownKey(key string) string {
	return keyslot.OwnedKey(key, func(slot int) bool {
		return slices.ContainsFunc(t.Slots, func(r SlotRange) bool {
			return r.Primary.ID == t.Self && r.First <= slot && slot <= r.Last
		})
	})
}

// writeProbe writes the key on a separate connection.
func (t *Tracker) writeProbe(ctx context.Context, key string) error {
	ctx, cancel := context.WithTimeout(ctx, t.options.Redis.Dialer.Timeout)
	defer cancel()
	c := new(dedicatedConn)
	detach := c.connect(ctx, t.options.Redis, func(error) {})
	defer c.discard()
	defer detach()
	if c.failure != nil {
		return c.failure
	}
	if database := t.options.Redis.SelectDB; database != 0 {
		if _, err := c.do(ctx, "SELECT", strconv.Itoa(database)); err != nil {
			return t.probeError(ctx, c, "SELECT "+strconv.Itoa(database), err,
				"correct Redis.SelectDB", "grant the user +select and the database")
		}
	}
	err := lua.WriteProbe(key, func(commands ...[]string) []error {
		requests := lists.Map(commands, func(command []string) request { return request{command: command} })
		return lists.Map(c.doMulti(ctx, requests), func(a response) error { return a.err })
	})
	if err == nil {
		return nil
	}
	return t.probeError(ctx, c, "SET "+key, err, "let the server accept writes",
		"grant the user +set and the keys under the prefix, or do without the probe")
}

// probeError explains why a command of writeProbe has failed. ifDenied is the advice for a denial by the ACL, and
// ifRefused the advice for any other refusal.
func (t *Tracker) probeError(
	ctx context.Context, c *dedicatedConn, step string, err error, ifRefused, ifDenied string,
) error {
	failure := &LinkError{
		Address: t.options.Redis.InitAddress[0], Step: step, Kind: ErrLinkDown,
		Cause: c.secrets.Redact(causeOf(ctx, err)),
	}
	if reply.IsRefusal(err) {
		failure.Kind, failure.Advice = ErrProbeRefused, ifRefused
		if reply.IsDenied(err) {
			failure.Advice = ifDenied
		}
	}
	return failure
}

// A probeHandler records whether the invalidation of Probe's key has arrived.
type probeHandler struct {
	key         string
	invalidated atomic.Bool
	lost        atomic.Bool
}

// Invalidate records a push for the probe's key, and ignores other keys.
func (p *probeHandler) Invalidate(key string) {
	if key == p.key {
		p.invalidated.Store(true)
	}
}

// Flush names no key, but proves that pushes arrive.
func (p *probeHandler) Flush() { p.invalidated.Store(true) }

// Lost records that the connection was interrupted.
func (p *probeHandler) Lost(error) { p.lost.Store(true) }

// Live does nothing.
func (p *probeHandler) Live(time.Time) {}

// Confirm does nothing, because the probe waits for a fence.
func (p *probeHandler) Confirm(time.Time) {}

var _ Handler = (*probeHandler)(nil)
