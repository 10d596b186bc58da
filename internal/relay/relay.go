// Package relay is what a relay of package source needs beyond the public interfaces Outbox and Target: claims, resumable prefix
// deletions and health. The root package implements [Client], and source/postgres implements [Store].
package relay

import (
	"context"
	"errors"
	"time"
)

// A Claim says that a client caches the keys under a prefix. Relays delete only keys that some client has claimed.
type Claim struct {
	Prefix string

	// Kind is empty if deleting a key in Redis invalidates it. Otherwise it lists, with spaces, why only a client with the same claim
	// can invalidate the key. The database stores these words.
	Kind string

	// Cache tells a reopened cache from the closed one. It is 0 for a prefix of the client. The database does not store it.
	Cache uint64
}

// The words of Claim.Kind.
const (
	Bus       = "bus"       // the client has no Redis
	Announced = "announced" // the deletion in Redis must be announced on a bus
	Tagged    = "tagged"    // the Redis key depends on the item's tags
	Lag       = "lag"       // a deletion leaves a marker for SourceLag
	FailSafe  = "failsafe"  // a deletion leaves a marker for FailSafe
)

// A Sweep is the deletion of many keys, in steps. Any relay can resume it at its cursor.
type Sweep struct {
	ID      int64
	Prefix  string   // of the keys
	Pattern string   // a regular expression that the keys match; empty for all keys
	Scopes  []string // the claimed prefixes; keys outside them stay. Without any, only Tagged caches are affected.
	Cursor  string   // empty at the start
	First   bool     // no step has been saved, or another relay made the last one
	Done    bool
}

// A Client is the node through which a relay delivers.
type Client interface {
	// Join adds a relay to the client's Health and Stats.
	Join() *Member

	// Claims returns the claims of the client's current caches, sorted.
	Claims() []Claim

	// Step advances a sweep by at least one batch of keys, and then until the deadline. The cursor is valid after an error, too.
	Step(ctx context.Context, sweep *Sweep, deadline time.Time) error
}

// A Store is an outbox that routes changes by claims. Register and Take run on the goroutine that calls the outbox's Wait.
// The other methods may run beside them, after Register has succeeded once.
type Store interface {
	// Register makes these the relay's claims. It must be repeated every [Renewal].
	Register(ctx context.Context, claims []Claim) error

	// Take is Outbox.Take for the claimed keys. deliver gets the keys of this relay's claims and those of others separately.
	// Take calls it once for each stage of keys that must follow the previous one. Prefixes become sweeps.
	Take(ctx context.Context, limit int, deliver func(ctx context.Context, own, foreign []string) (failed []string)) (Batch, error)

	// TakeSweep leases the next sweep. It returns nil if there is none.
	TakeSweep(ctx context.Context, lease time.Duration) (*Sweep, error)

	// SaveSweep stores the progress of a sweep, and renews its lease. A zero lease leaves the sweep to any relay.
	SaveSweep(ctx context.Context, sweep *Sweep, lease time.Duration) error

	// Status reads the state of the database.
	Status(ctx context.Context) (Status, error)
}

// A Housekeeper is a Store with work that no delivery waits for.
type Housekeeper interface {
	// Housekeep makes one bounded step, beside the other methods. more asks for the next step soon, also after an error.
	Housekeep(ctx context.Context) (more bool, err error)
}

// Renewal is how often a relay repeats its claims.
const Renewal = time.Minute

// ErrOldSchema is the error of Store.Register for a database without claims. The relay then uses the public interface.
var ErrOldSchema = errors.New("the schema is that of an earlier release, and relays may delete any key: run postgres.Install")

// A Batch is the result of one Take.
type Batch struct {
	Delivered int
	Progress  bool // something was delivered, routed, or set aside for a retry
	More      bool // the next Take may find more at once
	Sweeps    bool // a sweep waits for this relay
	Failing   bool // keys that have failed wait for a retry
}

// Status is the state of a database, as one relay sees it.
type Status struct {
	Oldest    time.Time // when the oldest undelivered change was made; zero if there is none
	Unclaimed int
	Problems  []string
}

type deliveryKey struct{}

// Delivering marks the context of a relay. Its keys come from a database that other services share.
func Delivering(ctx context.Context) context.Context {
	return context.WithValue(ctx, deliveryKey{}, true)
}

// IsDelivery reports whether ctx derives from the result of Delivering.
func IsDelivery(ctx context.Context) bool { return ctx.Value(deliveryKey{}) != nil }
