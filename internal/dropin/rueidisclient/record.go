package rueidisclient

import (
	"slices"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/dropin"
)

// record registers the keys of commands as inputs of the derived value that is being computed.
func (r *Client) record(q *dropin.Query, commands ...rueidis.CacheableTTL) *dropin.Recording {
	recording := r.replies.Record(q)
	for _, command := range commands {
		recording.Add(command.Cmd.Commands())
	}
	return recording
}

// endRecording ends a recording. If any result is a failure, the derived value is not cached.
func endRecording(c *dropin.Recording, results ...rueidis.RedisResult) {
	c.End(slices.ContainsFunc(results, func(result rueidis.RedisResult) bool {
		return result.NonRedisError() != nil || !describesKey(result.Error())
	}))
}
