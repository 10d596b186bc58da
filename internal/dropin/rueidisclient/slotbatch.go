package rueidisclient

import (
	"context"
	"fmt"
	"slices"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/internal/wire/rueidismsg"
	"github.com/go-nearcache/nearcache/tracking"
)

// rueidis.MGet, JsonMGet, MDel and MUnlink send one atomic command only through rueidis's own client types. For any
// other client they assume a cluster, and split the command by slot into a pipeline, here called a slot batch. Outside
// a cluster, this file makes a slot batch atomic again. If the program's own pipeline looks like a slot batch, it is
// merged too, and gets the same replies.

// maxDeletions is the longest pipeline of deletions that is turned into a transaction. Redis serves nobody else during
// a transaction, and a longer pipeline is more likely a clean-up job than a call of MDel.
const maxDeletions = 10_000

// sendPipeline is one attempt of DoMulti. Outside a cluster, it sends a pipeline from rueidis's multi-key helpers
// atomically: see isSlotBatch.
func (p *passThrough) sendPipeline(ctx context.Context, commands []rueidis.Completed) []rueidis.RedisResult {
	// Ask Slotted instead of Mode. After a late start, it reports a cluster well before any command can reach one.
	if len(commands) < 2 || !isSlotBatch(commands) || p.root.servers.Slotted() {
		return p.Client.DoMulti(ctx, commands...)
	}
	sendAtomically := sendAsTransaction
	if commands[0].Commands()[0] == "MGET" && rueidismsg.Check() == nil {
		sendAtomically = sendAsOneMGet
	}
	results, failure := sendAtomically(ctx, p.Client, p.B(), commands)
	switch err := failure.Error(); {
	case results != nil:
		return results
	case reply.IsRefusal(err) && !reply.IsFromReplica(err):
		// Nothing was executed. An ACL, a proxy or a server without memory may still accept the single commands.
		return p.Client.DoMulti(ctx, commands...)
	}
	return slices.Repeat([]rueidis.RedisResult{failure}, len(commands))
}

// isSlotBatch reports whether a pipeline looks like the work of rueidis's multi-key helpers: one deletion for each key,
// or one MGET for each slot. That excludes a pipeline that the program has cut into chunks to avoid blocking Redis.
func isSlotBatch(commands []rueidis.Completed) bool {
	first := commands[0].Commands()
	var slots [tracking.Slots / 64]uint64 // a bit for each slot that is read
	for i := range commands {
		parts := commands[i].Commands()
		if len(parts) < 2 || parts[0] != first[0] || commands[i].IsBlock() {
			return false
		}
		keys := parts[1:]
		switch name := parts[0]; {
		case (name == "DEL" || name == "UNLINK") && len(keys) == 1 && len(commands) <= maxDeletions:
			continue
		case name == "JSON.MGET" && len(keys) > 1:
			keys = keys[:len(keys)-1] // without the path
		case name != "MGET":
			return false
		}
		slot := tracking.Slot(keys[0])
		word, bit := &slots[slot/64], uint64(1)<<(slot%64)
		inOtherSlot := func(key string) bool { return tracking.Slot(key) != slot }
		if *word&bit != 0 || slices.ContainsFunc(keys[1:], inOtherSlot) {
			return false
		}
		*word |= bit
	}
	return true
}

var errReplyCount = fmt.Errorf("%.0wnearcache: Redis returned a wrong number of replies", errFinal)

// elementsOf returns the elements of an array reply of the given length. For any other reply, it returns nil and a
// failed result.
func elementsOf(result rueidis.RedisResult, length int) (elements []rueidis.RedisMessage, failure rueidis.RedisResult) {
	if reply.FirstError(result.Error()) != nil {
		return nil, result
	}
	elements, _ = result.ToArray()
	if len(elements) != length {
		return nil, rueidis.NewErrorResult(errReplyCount)
	}
	return elements, failure
}

// sendAsOneMGet merges MGETs. It returns the result of each, or else nil and the failure of all.
func sendAsOneMGet(
	ctx context.Context, redis rueidis.Client, b rueidis.Builder, commands []rueidis.Completed,
) (results []rueidis.RedisResult, failure rueidis.RedisResult) {
	keys := make([]string, 0, len(commands))
	for i := range commands {
		keys = append(keys, commands[i].Commands()[1:]...)
	}
	values, failure := elementsOf(redis.Do(ctx, b.Mget().Key(keys...).Build()), len(keys))
	if values == nil {
		return nil, failure
	}
	results = make([]rueidis.RedisResult, len(commands))
	for i := range commands {
		count := len(commands[i].Commands()) - 1
		results[i] = rueidis.NewResult(rueidismsg.Array(values[:count], false), nil)
		values = values[count:]
	}
	return results, failure
}

// sendAsTransaction is like sendAsOneMGet, but wraps the commands in MULTI and EXEC. A single DEL would not tell which
// of the keys existed. It sends copies, so the caller can still send the commands after a failure.
func sendAsTransaction(
	ctx context.Context, redis rueidis.Client, b rueidis.Builder, commands []rueidis.Completed,
) (results []rueidis.RedisResult, failure rueidis.RedisResult) {
	transaction := make(rueidis.Commands, 0, len(commands)+2)
	transaction = append(transaction, b.Multi().Build())
	for i := range commands {
		transaction = append(transaction, b.Arbitrary(commands[i].Commands()...).Build())
	}
	transaction = append(transaction, b.Exec().Build())
	replies := redis.DoMulti(ctx, transaction...)
	multi, queued, exec := replies[0], replies[1:len(replies)-1], replies[len(replies)-1]
	if reply.IsError(multi.Error()) { // Redis refused MULTI, so the commands have run one by one
		return queued, failure
	}
	if reply.Is(exec.Error(), reply.ExecAbort) {
		for _, result := range queued {
			if result.Error() != nil { // the command that has aborted the transaction
				return nil, result
			}
		}
	}
	values, failure := elementsOf(exec, len(commands))
	for _, value := range values {
		results = append(results, rueidis.NewResult(value, nil))
	}
	return results, failure
}
