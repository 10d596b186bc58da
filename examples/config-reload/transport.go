package main

import (
	"fmt"
	"strings"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast"
)

// newTransport connects one node. Any other transport would work too: the example "broadcast" shows them all.
func newTransport(name string, redis rueidis.ClientOption) (broadcast.Transport, error) {
	// A service also sets StartWithoutRedis. This demonstration should fail at once without a Redis.
	options := broadcast.RedisOptions{Client: redis}
	switch name {
	case "pubsub":
		return broadcast.NewRedisPubSub(options)
	case "sharded":
		return broadcast.NewRedisSharded(options)
	case "streams":
		return broadcast.NewRedisStreams(broadcast.RedisStreamsOptions{RedisOptions: options})
	}
	return nil, fmt.Errorf("this example has no transport %q: choose another, such as pubsub, sharded or streams", name)
}

// redisURL accepts "host:port" in place of a URL.
func redisURL(address string) string {
	if strings.Contains(address, "://") {
		return address
	}
	return "redis://" + address
}
