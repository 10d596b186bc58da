package main

import (
	"context"
	"encoding/json"
	"time"

	"github.com/redis/rueidis"
)

const (
	userPrefix = "adopt:user:"
	userTTL    = 10 * time.Minute
)

// cacheAside is the release that runs today. It takes whatever GET returns for a user.
type cacheAside struct {
	redis rueidis.Client
	db    *database
}

func (c *cacheAside) User(ctx context.Context, id string) (u user, err error) {
	data, err := c.redis.Do(ctx, c.redis.B().Get().Key(userPrefix+id).Build()).AsBytes()
	if err == nil {
		err = json.Unmarshal(data, &u)
		return u, err
	}
	if !rueidis.IsRedisNil(err) {
		return u, err
	}
	if u, err = c.db.User(ctx, id); err != nil {
		return u, err
	}
	if data, err = json.Marshal(u); err != nil {
		return u, err
	}
	return u, c.redis.Do(ctx, c.redis.B().Set().Key(userPrefix+id).Value(string(data)).Ex(userTTL).Build()).Error()
}

func (c *cacheAside) Save(ctx context.Context, id string, u user) error {
	c.db.Save(id, u)
	return c.redis.Do(ctx, c.redis.B().Del().Key(userPrefix+id).Build()).Error()
}
