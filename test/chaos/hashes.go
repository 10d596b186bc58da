package main

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// The drop-in clients read some hashes field by field, so that L1 copies them. A write gives all fields of a hash its
// version. So the oracle judges each hash as one key, which follows the keys of the classes.

// hashFields are the sizes of the hashes. The copy of the last takes two pages.
var hashFields = []int{20, 20, 20, 1200}

var oracleKeys = keyCount + len(hashFields)

// hashPause is the mean time between two writes of any hash. Each hash then stays unchanged for longer than most bounds.
const hashPause = 250 * time.Millisecond

func hashName(hash int) string { return keySpace + "hash:" + strconv.Itoa(hash) }

func (w *writers) writeHash(ctx context.Context, pick *picker) {
	ctx, cancel := context.WithTimeout(ctx, rig.WriteTimeout)
	defer cancel()
	hash := pick.rng.IntN(len(hashFields))
	for _, write := range w.begin(oracle.Outside, oracle.Change{}, keyCount+hash) {
		command := w.redis.B().Hset().Key(hashName(hash)).FieldValue()
		for field := range hashFields[hash] {
			command = command.FieldValue(strconv.Itoa(field), strconv.FormatUint(write.Version(), 10))
		}
		w.end(write, w.redis.Do(ctx, command.Build()).Error())
	}
}

// readHash reads some fields of a hash with HMGET, and one that no read has named before. So only a copy can hit.
func (n *node) readHash(ctx context.Context, pick *picker, w witness) {
	hash := pick.rng.IntN(len(hashFields))
	fields := []string{"absent:" + strconv.FormatUint(pick.rng.Uint64(), 36)}
	for range pick.rng.IntN(4) {
		fields = append(fields, strconv.Itoa(pick.rng.IntN(hashFields[hash])))
	}
	hmget := n.hmgetByRueidis
	if pick.rng.IntN(2) == 0 {
		hmget = n.hmgetByGoRedis
	}
	began := oracle.Now()
	values, tier, err := hmget(ctx, hashName(hash), fields)
	ended := oracle.Now()
	if err != nil {
		n.failedReads.Add(1)
		backOff(failurePause)
		return
	}
	if tier == oracle.Local {
		n.hitsOfCopies.Add(1)
	}
	switch versions := slices.Compact(values[1:]); {
	case values[0] != "" || len(versions) > 1:
		w.Value(keyCount+hash, 0, began, ended, tier) // Redis never held that, and no write has version 0
	case len(versions) == 0:
	case versions[0] == "":
		w.Missing(keyCount+hash, began, ended)
	default:
		version, _ := strconv.ParseUint(versions[0], 10, 64)
		w.Value(keyCount+hash, version, began, ended, tier)
	}
}

func (n *node) hmgetByRueidis(ctx context.Context, key string, fields []string) ([]string, oracle.Tier, error) {
	client, err := n.client.Rueidis()
	if err != nil {
		return nil, oracle.Remote, err
	}
	ctx, cancel := context.WithTimeout(ctx, rig.WriteTimeout) // rueidis retries a read until its context ends
	defer cancel()
	result := client.DoCache(ctx, client.B().Hmget().Key(key).Field(fields...).Cache(), commandLife)
	values, err := result.AsStrSlice()
	return values, tierOf(result), err
}

func tierOf(result rueidis.RedisResult) oracle.Tier {
	if result.IsCacheHit() {
		return oracle.Local
	}
	return oracle.Remote
}

// hmgetByGoRedis reports every read as remote, because go-redis does not mark hits.
func (n *node) hmgetByGoRedis(ctx context.Context, key string, fields []string) ([]string, oracle.Tier, error) {
	values, err := n.goRedis.HMGet(ctx, key, fields...).Result()
	return lists.Map(values, func(value any) string {
		text, _ := value.(string)
		return text
	}), oracle.Remote, err
}

// requireCopies fails a run in which the drop-in clients were right only because they never used a copy.
func requireCopies(nodes []*node) error {
	withDropIns := lists.Filter(nodes, func(n *node) bool { return !n.typedOnly() })
	usedCopy := func(n *node) bool { return n.hitsOfCopies.Load() > 0 }
	if len(withDropIns) > 0 && !slices.ContainsFunc(withDropIns, usedCopy) {
		return errors.New("chaos: no copy of a hash answered a read, so the run shows nothing about copies")
	}
	return nil
}
