package goredis

import (
	"context"
	"errors"
)

// go-redis sends pipelines on a second pool, which starts empty and dials even while the main pool has idle connections.
// A single command that has become a pipeline must not wait for that dial. go-redis falls back on its main pool after
// any error of the second one, except for the two errors of package context. So such a command gets a context that has
// ended for the second pool alone.

// A mainPoolContext keeps a pipeline out of go-redis's pipeline pool.
type mainPoolContext struct{ context.Context }

var errPipelinePool = errors.New("goredis: a single command does not use the pipeline pool")

// Done implements context.Context.
func (c mainPoolContext) Done() <-chan struct{} {
	if !triesPipelinePool() {
		return c.Context.Done()
	}
	ended := make(chan struct{})
	close(ended)
	return ended
}

// Err implements context.Context.
func (c mainPoolContext) Err() error {
	if triesPipelinePool() {
		return errPipelinePool
	}
	return c.Context.Err()
}
