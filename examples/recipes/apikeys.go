package recipes

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache"
)

// A Key is the row of an API key. It never changes, so changing a user's permissions invalidates only the user.
type Key struct {
	User       string
	Generation int // the user's, when the key was issued
}

// A User is the row of a key's owner.
type User struct {
	Permissions []string
	Generation  int // keys of earlier generations are revoked
}

// Database is the source. Key and User return nearcache.ErrNotFound for a missing row.
type Database interface {
	Key(ctx context.Context, hash string) (Key, error)
	User(ctx context.Context, id string) (User, error)
	DeleteKey(ctx context.Context, hash string) error
	IncrementGeneration(ctx context.Context, user string) error
}

// ErrDenied means that a key is unknown, is revoked or lacks the permission. Any other error means "unknown": answer it with 503.
var ErrDenied = errors.New("access denied")

// Auth checks API keys. A tag cannot revoke all keys of a user, because a key's hash does not reveal the user. So each
// user has a counter, the generation, which is recorded in each key when it is issued.
type Auth struct {
	db    Database
	keys  *nearcache.Cache[Key]
	users *nearcache.Cache[User]
}

// NewAuth makes the caches. FailSafe and ServeStale must stay off, because they could serve a revoked key.
func NewAuth(client *nearcache.Client, db Database) (*Auth, error) {
	const ttl = time.Minute // a revoked key works for at most this long if Redis loses the deletion in a failover or a restart
	// A failed write invalidates even if it got no connection. So both caches together must leave room in the pool.
	const maxLoads = 10
	keys, keysErr := nearcache.New(client, nearcache.Config[Key]{
		Name: "api-keys", Prefix: "auth:key:", Load: db.Key, TTL: ttl, MaxConcurrentLoads: maxLoads,
		NegativeTTL: time.Minute, // a client that repeats a revoked key costs no queries
	})
	users, usersErr := nearcache.New(client, nearcache.Config[User]{
		Name: "api-users", Prefix: "auth:user:", Load: db.User, TTL: ttl, MaxConcurrentLoads: maxLoads,
		NegativeTTL: time.Minute, // the key of a deleted user costs no queries either
	})
	if err := errors.Join(keysErr, usersErr); err != nil {
		return nil, err
	}
	return &Auth{db, keys, users}, nil
}

// Hash is what the database and Redis know of a token. Tokens must be random, as from crypto/rand.Text.
func Hash(token string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(token))) }

// Check returns the ID of the token's user, if that user has the permission. It usually costs two L1 hits.
func (a *Auth) Check(ctx context.Context, token, permission string) (string, error) {
	var user User
	key, err := a.keys.Get(ctx, Hash(token))
	if err == nil {
		user, err = a.users.Get(ctx, key.User)
	}
	switch {
	case errors.Is(err, nearcache.ErrNotFound):
		return "", ErrDenied
	case err != nil:
		return "", err
	// Not "!=": a new key must work while this node still has the user's previous generation.
	case key.Generation < user.Generation || !slices.Contains(user.Permissions, permission):
		return "", ErrDenied
	}
	return key.User, nil
}

// Revoke revokes one key. The staleness bound starts when it returns nil, so repeat it after any error, including
// ErrPending.
func (a *Auth) Revoke(ctx context.Context, hash string) error {
	err := a.db.DeleteKey(ctx, hash)
	return errors.Join(err, a.keys.Invalidate(ctx, hash)) // a failed write may still have committed
}

// RevokeAll revokes all keys of a user, without knowing their hashes. Repeat it after an error.
func (a *Auth) RevokeAll(ctx context.Context, user string) error {
	err := a.db.IncrementGeneration(ctx, user)
	return errors.Join(err, a.UserChanged(ctx, user))
}

// UserChanged must follow each write that creates or deletes a user, or changes the user's permissions. Pass it the
// context of that write, and call it even if the write has failed.
func (a *Auth) UserChanged(ctx context.Context, user string) error {
	return a.users.Invalidate(ctx, user)
}
