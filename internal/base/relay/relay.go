// Package relay has the internal interfaces of a relay, which turns the changes in a database's outbox table into
// invalidations (see package source). They add claims, resumable prefix deletions and health reports to the public
// interfaces source.Outbox and source.Target. The root package implements [Client], and source/postgres implements
// [Store].
package relay

import (
	"context"
	"time"
)

// A Claim tells the database that a client caches the keys under a prefix. Relays delete only keys that some client has
// claimed.
type Claim struct {
	Prefix string

	// Kind is empty if deleting a key in Redis is enough to invalidate it. Otherwise only a client with the same claim
	// can invalidate the key, and Kind lists the reasons, separated by spaces. The database stores these words.
	Kind string

	// Cache is the serial number of the claiming cache, which distinguishes a reopened cache from its predecessor. It
	// is 0 for one of the client's Options.Prefixes. The database does not store it.
	Cache uint64
}

// The words in Claim.Kind. Each is a reason why a plain deletion in Redis does not invalidate a key.
const (
	Bus       = "bus"       // the client has no Redis
	Announced = "announced" // the deletion in Redis must be announced on a bus
	Tagged    = "tagged"    // the Redis key depends on the item's tags
	Lag       = "lag"       // a deletion leaves a tombstone for SourceLag
	FailSafe  = "failsafe"  // a deletion leaves a tombstone for FailSafe
)

// A Sweep is a job that scans for the keys under a prefix and deletes them, in steps. Any relay can resume it at its
// cursor.
type Sweep struct {
	ID      int64
	Prefix  string // the prefix of the keys to delete
	Pattern string // a regular expression that the keys must also match; empty for all keys
	// Scopes are the prefixes that clients have registered as cached (see Claim). Keys outside them are not deleted. If
	// Scopes is empty, the job only invalidates the caches with tags that overlap Prefix.
	Scopes []string
	Cursor string // where the scan continues; empty at the start
	First  bool   // no step has been saved, or another relay made the last one
	Done   bool

	Deleted int64 // how many keys Client.Step has deleted; it is not saved between steps
}

// A Client is the nearcache client through which a relay invalidates keys.
type Client interface {
	// Join adds a relay to the client's Health and Stats.
	Join() *Member

	// CachesChoosePrefixes reports whether the client has Redis and no Options.Prefixes.
	CachesChoosePrefixes() bool

	// Claims returns the prefixes that the client currently caches, as sorted Claims.
	Claims() []Claim

	// Caches lists the open caches.
	Caches() []Cache

	// Step scans and deletes at least one batch of keys, and continues until the deadline. It updates the cursor, which
	// is valid even after an error.
	Step(ctx context.Context, sweep *Sweep, deadline time.Time) error
}

// A Store is an outbox table that routes each change to a relay that has claimed its key. Register and Take run on the
// goroutine that calls the outbox's Wait. The other methods may run concurrently with them, once Register has
// succeeded.
type Store interface {
	// Register replaces the list of prefixes that the database routes to this relay. It must be repeated every
	// [Renewal].
	Register(ctx context.Context, claims []Claim) error

	// Take is Outbox.Take for the claimed keys. deliver gets the keys that this relay has claimed (own) separately from
	// those that other relays have claimed (foreign). If some keys must be invalidated after others, Take calls deliver
	// once for each stage, in order. A change of a whole prefix becomes a [Sweep].
	Take(ctx context.Context, limit int, deliver func(ctx context.Context, own, foreign []string) (failed []string)) (Batch, error)

	// TakeSweep reserves the next prefix deletion for this relay, for the duration lease. It returns nil if none is
	// waiting.
	TakeSweep(ctx context.Context, lease time.Duration) (*Sweep, error)

	// SaveSweep stores the progress of a prefix deletion, and renews its lease. A zero lease releases the job, so that
	// any relay can take it.
	SaveSweep(ctx context.Context, sweep *Sweep, lease time.Duration) error

	// Status reads the age of the oldest pending change, and any problems, from the database.
	Status(ctx context.Context) (Status, error)

	// Templates lists the templates of the watched tables. known is false if the schema cannot list them.
	Templates(ctx context.Context) (templates []Template, known bool, err error)

	// Housekeep does one bounded step of maintenance, concurrently with the other methods. If more is true, the caller
	// should call it again soon, even after an error.
	Housekeep(ctx context.Context) (more bool, err error)
}

// Renewal is how often a relay tells the database again which prefixes its client caches: see Store.Register.
const Renewal = time.Minute

// A Batch is the result of one Take.
type Batch struct {
	Delivered int
	Progress  bool // some change was delivered, routed to another relay, or scheduled for a retry
	More      bool // the next Take may find more at once
	Sweeps    bool // a prefix deletion waits for this relay
	Failing   bool // some keys have failed, and wait for a retry
}

// Status is the state of a database's outbox, as one relay sees it.
type Status struct {
	Oldest    time.Time // when the oldest pending change was made; zero if there is none
	Unclaimed int
	Problems  []string
}

type deliveryKey struct{}

// Delivering marks a context as a relay's. The client then does not warn of keys outside Options.Prefixes, which are
// normal in a database that other services share.
func Delivering(ctx context.Context) context.Context {
	return context.WithValue(ctx, deliveryKey{}, true)
}

// IsDelivery reports whether ctx derives from the result of Delivering.
func IsDelivery(ctx context.Context) bool { return ctx.Value(deliveryKey{}) != nil }
