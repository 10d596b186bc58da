package main

import (
	"context"
	"database/sql"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/embedded"
)

// open connects to the Redis at a URL. Without one, the service runs as a single process.
func open(ctx context.Context, url string) (client *nearcache.Client, err error) {
	var options nearcache.Options
	if url == "" {
		options.Redis = embedded.Redis(embedded.Options{})
	} else if options, err = nearcache.ParseURL(url); err != nil {
		return nil, err
	}
	return nearcache.Open(ctx, options)
}

// nearCache replaces cacheAside. It keeps the keys, the format and the errors.
type nearCache struct {
	users *nearcache.Cache[user]
	db    *database
}

// newNearCache needs besideOldRelease for as long as a cacheAside may run.
func newNearCache(client *nearcache.Client, db *database, besideOldRelease bool) (*nearCache, error) {
	users, err := nearcache.New(client, nearcache.Config[user]{
		Name: "users", Prefix: userPrefix, TTL: userTTL, NegativeTTL: time.Minute,
		Load:      db.User,
		NotFound:  sql.ErrNoRows,
		NoMarkers: besideOldRelease,
	})
	return &nearCache{users, db}, err
}

func (c *nearCache) User(ctx context.Context, id string) (user, error) { return c.users.Get(ctx, id) }

func (c *nearCache) Save(ctx context.Context, id string, u user) error {
	c.db.Save(id, u)
	return c.users.Invalidate(ctx, id)
}
