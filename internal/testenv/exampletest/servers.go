package exampletest

import (
	"context"
	"errors"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// Servers starts the servers that the examples of a package share. env names them, as "VARIABLE=address".
type Servers func(ctx context.Context) (env []string, stop func() error, err error)

// Redis starts the server of REDIS_ADDR.
func Redis(ctx context.Context) (env []string, stop func() error, err error) {
	server, err := redistest.Run(ctx, redistest.Config{})
	if err != nil {
		return nil, nil, err
	}
	return []string{"REDIS_ADDR=" + server.Addr()}, server.Close, nil
}

// RedisAndReplica starts the servers of REDIS_ADDR and REDIS_REPLICA_ADDR.
func RedisAndReplica(ctx context.Context) (env []string, stop func() error, err error) {
	primary, err := redistest.Run(ctx, redistest.Config{})
	if err != nil {
		return nil, nil, err
	}
	replica, err := redistest.RunReplica(ctx, primary, redistest.Config{})
	if err != nil {
		return nil, nil, errors.Join(err, primary.Close())
	}
	env = []string{"REDIS_ADDR=" + primary.Addr(), "REDIS_REPLICA_ADDR=" + replica.Addr()}
	return env, func() error { return errors.Join(replica.Close(), primary.Close()) }, nil
}
