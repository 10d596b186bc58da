package main

import (
	"context"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache"
)

const databaseLatency = 2 * time.Millisecond

// codes are the keys of the database's rows.
var codes = []string{"AMS", "CDG", "DXB", "GRU", "HND", "JFK", "JNB", "LHR", "SIN", "SYD"}

// A database stands for your source. It holds the names of airports by their codes.
type database struct {
	mu      sync.Mutex
	names   map[string]string
	queries int64
}

func newDatabase() *database {
	db := &database{names: make(map[string]string)}
	for _, code := range codes {
		db.names[code] = code + " airport"
	}
	return db
}

func (db *database) name(ctx context.Context, code string) (string, error) {
	select {
	case <-time.After(databaseLatency):
	case <-ctx.Done():
		return "", ctx.Err()
	}
	db.mu.Lock()
	defer db.mu.Unlock()
	db.queries++
	name, ok := db.names[code]
	if !ok {
		return "", nearcache.ErrNotFound
	}
	return name, nil
}

func (db *database) rename(code, name string) {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.names[code] = name
}

func (db *database) queryCount() int64 {
	db.mu.Lock()
	defer db.mu.Unlock()
	return db.queries
}
