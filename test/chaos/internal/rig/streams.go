package rig

import (
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast"
)

// OpenStreams opens a bus on Redis Streams.
func OpenStreams(option rueidis.ClientOption) (*broadcast.Bus, error) {
	transport, err := broadcast.NewRedisStreams(broadcast.RedisStreamsOptions{RedisOptions: broadcast.RedisOptions{Client: option}})
	if err != nil {
		return nil, err
	}
	return broadcast.New(broadcast.Options{Transport: transport})
}
