package goredis

import (
	"context"
	"errors"
)

// go-redis sends pipelines on a second pool, which starts empty and dials even while the main pool has idle
// connections. This package turns a single read into a pipeline by adding PTTL, and that read must not wait for a dial.
// go-redis falls back to its main pool after any error of the second pool, except context.Canceled and
// context.DeadlineExceeded. So the read gets a context that appears done, with another error, only to the second pool.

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
