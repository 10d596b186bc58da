package rueidisclient

import (
	"slices"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/cache/dropin"
)

// record is the start of a recording for rueidis.
func (r *Client) record(q *dropin.Query, commands ...rueidis.CacheableTTL) *dropin.Recording {
	recording := r.replies.Record(q)
	for _, command := range commands {
		recording.Add(command.Cmd.Commands())
	}
	return recording
}

// endRecording is End for the results of rueidis.
func endRecording(c *dropin.Recording, results ...rueidis.RedisResult) {
	c.End(slices.ContainsFunc(results, func(result rueidis.RedisResult) bool {
		return result.NonRedisError() != nil || !describesKey(result.Error())
	}))
}
