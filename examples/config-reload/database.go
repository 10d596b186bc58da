package main

import (
	"context"
	"sync"
)

// Settings are the configuration that all nodes follow.
type Settings struct {
	Version     int64 `json:"version"`
	RateLimit   int   `json:"rate_limit"`
	Maintenance bool  `json:"maintenance"`
}

// A database stands for a table that all nodes reach.
type database struct {
	mu       sync.Mutex
	settings Settings
}

func (d *database) load(context.Context) (Settings, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.settings, nil
}

func (d *database) commit(edit func(*Settings)) Settings {
	d.mu.Lock()
	defer d.mu.Unlock()
	edit(&d.settings)
	d.settings.Version++
	return d.settings
}
