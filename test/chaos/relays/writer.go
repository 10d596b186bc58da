package main

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

const writePause = 10 * time.Millisecond

// A writer is the steady traffic. Each of its transactions inserts the next user, from 1 on.
type writer struct {
	stop func() error // returns the error of the write that has failed

	mu    sync.Mutex
	times []time.Time
}

func (w *writer) start(ctx context.Context, pool *pgxpool.Pool) {
	stopped, result := make(chan struct{}), make(chan error)
	w.stop = sync.OnceValue(func() error {
		close(stopped)
		return <-result
	})
	go func() { result <- w.run(ctx, pool, stopped) }()
}

func (w *writer) run(ctx context.Context, pool *pgxpool.Pool, stopped <-chan struct{}) error {
	turns := time.Tick(writePause)
	for id := 1; ; id++ {
		select {
		case <-stopped:
			return nil
		case <-turns:
		}
		if _, err := pool.Exec(ctx, `INSERT INTO users VALUES ($1)`, id); err != nil {
			return err
		}
		w.mu.Lock()
		w.times = append(w.times, time.Now())
		w.mu.Unlock()
	}
}

// commits returns when each user was committed.
func (w *writer) commits() []time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.times)
}
