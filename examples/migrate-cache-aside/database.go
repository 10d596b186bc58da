package main

import (
	"context"
	"database/sql"
	"sync"
	"time"
)

type user struct{ Name string }

// A database stands in for yours.
type database struct {
	users   sync.Map
	latency time.Duration
}

// User returns sql.ErrNoRows if there is no such user.
func (d *database) User(_ context.Context, id string) (user, error) {
	u, ok := d.users.Load(id)
	time.Sleep(d.latency)
	if !ok {
		return user{}, sql.ErrNoRows
	}
	return u.(user), nil
}

func (d *database) Save(id string, u user) { d.users.Store(id, u) }
