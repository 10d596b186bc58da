package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// openGoRedis returns a client of go-redis that reads from the node's L1. Its own connections take the way of the node's data.
func (n *node) openGoRedis(login *rig.Credentials) (redis.UniversalClient, error) {
	return n.attach(redis.NewClient(&redis.Options{
		Addr: n.Wires.Data,
		Dialer: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{Timeout: remoteTimeout}).DialContext(ctx, "tcp", n.Wires.Data)
		},
		CredentialsProvider:   func() (string, string) { return nodeUser, login.Get() },
		ReadTimeout:           2 * remoteTimeout,
		WriteTimeout:          2 * remoteTimeout,
		ContextTimeoutEnabled: true,
		MaxRetries:            -1, // a write that is tried again may undo another
	}))
}

// attach has a client of go-redis read from the node's L1.
func (n *node) attach(rdb redis.UniversalClient) (redis.UniversalClient, error) {
	if _, err := goredis.AttachTo(n.client, rdb); err != nil {
		return nil, errors.Join(err, rdb.Close())
	}
	return rdb, nil
}

// goRedis is a client of go-redis for a Redis Cluster. It sends nothing twice: see openGoRedis.
func (d clusterDeployment) goRedis() redis.UniversalClient {
	return redis.NewClusterClient(&redis.ClusterOptions{
		Addrs: d.Addresses(), ReadTimeout: 2 * remoteTimeout, WriteTimeout: 2 * remoteTimeout, ContextTimeoutEnabled: true, MaxRetries: -1, MaxRedirects: -1,
	})
}

// goRedis is a client of go-redis for the primary that the sentinels name.
func (d sentinelDeployment) goRedis() redis.UniversalClient {
	return redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName: redistest.SentinelMaster, SentinelAddrs: d.Addresses(), ReadTimeout: 2 * remoteTimeout, WriteTimeout: 2 * remoteTimeout, ContextTimeoutEnabled: true, MaxRetries: -1,
	})
}

// readByGoRedis reads commanded keys as code that calls go-redis does: one or several, within the node's bound.
func (n *node) readByGoRedis(ctx context.Context, pick *picker, w witness) {
	if pick.rng.IntN(8) == 0 {
		_ = n.pipelineByGoRedis(ctx, distinctHot(pick, commanded, 12), w)
		return
	}
	key := pick.hot(commanded)
	began := oracle.Now()
	answer := n.goRedis.Get(ctx, fullNames[key])
	_ = n.testifyGoRedis(w, key, answer, began, oracle.Now())
}

// pipelineByGoRedis reads several keys together. The error is that of a read that failed.
func (n *node) pipelineByGoRedis(ctx context.Context, keys []int, w witness) (failure error) {
	answers := make([]*redis.StringCmd, len(keys))
	began := oracle.Now()
	_, _ = n.goRedis.Pipelined(ctx, func(p redis.Pipeliner) error {
		for i, key := range keys {
			answers[i] = p.Get(ctx, fullNames[key])
		}
		return nil
	})
	ended := oracle.Now()
	for i, key := range keys {
		failure = cmp.Or(failure, n.testifyGoRedis(w, key, answers[i], began, ended))
	}
	return failure
}

func (n *node) testifyGoRedis(w witness, key int, answer *redis.StringCmd, began, ended oracle.Instant) (failure error) {
	text, err := answer.Result()
	var value *item
	if err == nil {
		value, err = rig.Decode([]byte(text))
		failure = err
	} else if errors.Is(err, redis.Nil) {
		err = nearcache.ErrNotFound
	} else {
		failure = err
	}
	n.testify(w, key, value, err, began, ended)
	return failure
}

// auditByGoRedis has fresh reads answer for every commanded key.
func (n *node) auditByGoRedis(ctx context.Context, w witness) error {
	keys := make([]int, classCounts[commanded])
	for i := range keys {
		keys[i] = commanded.first() + i
	}
	for part := range slices.Chunk(keys, 64) {
		for {
			err := n.pipelineByGoRedis(goredis.Fresh(ctx), part, w)
			if err == nil {
				break
			}
			if ctx.Err() != nil {
				return fmt.Errorf("chaos: audit of node %d by go-redis: %w", n.ID, err)
			}
			time.Sleep(10 * time.Millisecond) // the connections have just been cut
		}
	}
	return nil
}

// writeByGoRedis writes plainly, in a pipeline, in a transaction, or on a connection of its own.
func (n *node) writeByGoRedis(ctx context.Context, pick *picker, key int, version uint64, life time.Duration) (err error) {
	name, value := fullNames[key], string(rig.Encode(key, version))
	if life == 0 {
		life = longLife
	}
	var answer *redis.StatusCmd
	set := func(p redis.Pipeliner) error {
		answer = p.Set(ctx, name, value, life)
		return nil
	}
	switch pick.rng.IntN(4) {
	case 0:
		_, err = n.goRedis.Pipelined(ctx, set)
	case 1:
		_, err = n.goRedis.TxPipelined(ctx, set)
	case 2:
		err = n.goRedis.Watch(ctx, func(tx *redis.Tx) error {
			_, err := tx.TxPipelined(ctx, set)
			return err
		}, name)
	default:
		answer = n.goRedis.Set(ctx, name, value, life)
		err = answer.Err()
	}
	// In a cluster whose slot has moved, go-redis may report no error for a transaction that it has not carried out, and Watch for a function that it has not called.
	if err == nil && (answer == nil || answer.Val() != "OK") {
		err = errors.New("chaos: go-redis reports no error for a write that has no answer")
	}
	return err
}
