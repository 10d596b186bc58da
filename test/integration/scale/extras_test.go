//go:build full

package scale_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/mirror"
)

func TestMirror(t *testing.T) {
	compare(t, *smallSize, func(r *run) {
		client, ctx := Open(r.T, r.options()), r.Context()
		var m *mirror.Mirror[string]
		holds := func(n int) func() error {
			return func() error {
				listed := 0
				for item, err := range m.All(ctx, nearcache.Fresh()) {
					if err != nil {
						return err
					} else if item.Value == item.Key {
						listed++
					}
				}
				return want("items", listed, n)
			}
		}
		r.put(r.keys)
		r.step("New", func() (err error) {
			m, err = mirror.New(ctx, client, mirror.Config[string]{Name: "mirror", Prefix: Prefix, Codec: nearcache.String()})
			Check(r, err)
			return nil
		})
		r.step("All", holds(len(r.keys)))
		r.step("Watch", func() error {
			seen := 0
			for _, err := range m.Watch(Bounded(r)) {
				if seen++; err != nil || seen == len(r.keys) {
					return err
				}
			}
			return want("items", seen, len(r.keys))
		})
		r.step("deletions", func() error { r.redis("DEL", fullKeys(r.keys)...); return nil }, holds(0))
		r.step("writes", func() error { r.put(r.keys); return nil }, holds(len(r.keys)))
	})
}

func TestDerived(t *testing.T) {
	compare(t, min(*smallSize, derived.MaxInputs/factor), func(r *run) {
		client, ctx := Open(r.T, r.options()), r.Context()
		inputs := StringCache(r.T, client, nil)
		counts, err := derived.New(client, derived.Config[string, int]{Name: "counts", Compute: func(ctx context.Context, key string) (int, error) {
			r.loads.Add(1)
			keys := []string{key}
			if key == "all" {
				keys = r.keys
			}
			found, err := inputs.GetMany(ctx, keys)
			return len(found), err
		}})
		Check(r, err)
		sum := func(keys []string, wanted int) func() error {
			return func() error {
				total := 0
				for _, key := range keys {
					n, err := counts.Get(ctx, key)
					if total += n; err != nil {
						return err
					}
				}
				return want("inputs", total, wanted)
			}
		}
		all := []string{"all"}
		r.put(r.keys)
		r.step("a value with many inputs", sum(all, len(r.keys)), sum(all, len(r.keys)), r.loaded(1))
		r.step("many values", sum(r.keys, len(r.keys)), sum(r.keys, len(r.keys)), r.loaded(len(r.keys)))
		r.step("deletion of the inputs", func() error { return inputs.DeleteMany(ctx, r.keys) }, sum(all, 0), sum(r.keys[len(r.keys)-10:], 0))
	})
}

func TestRueidis(t *testing.T) {
	compare(t, *smallSize, func(r *run) {
		node, client := Wrapped(r.T, r.options())
		ctx, full := r.Context(), fullKeys(r.keys)
		// read returns a step that expects so many values, and so many of them from L1.
		read := func(get func() ([]rueidis.RedisMessage, error), values, hits int) func() error {
			return func() error {
				before := node.Stats().Caches["rueidis"].LocalHits
				messages, err := get()
				right := 0
				for i, message := range messages {
					if text, _ := message.ToString(); text == r.keys[i] {
						right++
					}
				}
				return errors.Join(err, want("values", right, values), want("hits", int(node.Stats().Caches["rueidis"].LocalHits-before), hits))
			}
		}
		mget := func() ([]rueidis.RedisMessage, error) {
			return client.DoCache(ctx, client.B().Mget().Key(full...).Cache(), time.Hour).ToArray()
		}
		multi := func() ([]rueidis.RedisMessage, error) {
			gets := lists.Map(full, func(key string) rueidis.CacheableTTL { return rueidis.CT(client.B().Get().Key(key).Cache(), time.Hour) })
			return lists.Map(client.DoMultiCache(ctx, gets...), func(result rueidis.RedisResult) rueidis.RedisMessage {
				message, _ := result.ToMessage() // a failure is no value
				return message
			}), nil
		}
		n := len(r.keys)
		r.step("DoMulti of SET", func() error {
			sets := lists.Map(r.keys, func(key string) rueidis.Completed { return client.B().Set().Key(Prefix + key).Value(key).Build() })
			return errors.Join(lists.Map(client.DoMulti(ctx, sets...), rueidis.RedisResult.Error)...)
		})
		// warm repeats a read until it only hits. The budget spreads the fills of so many new keys over several reads.
		warm := func(get func() ([]rueidis.RedisMessage, error)) func() error {
			return func() (err error) {
				for range 8 {
					if err = read(get, n, n)(); err == nil {
						break
					}
					r.settle()
				}
				return err
			}
		}
		r.step("DoMultiCache of misses", read(multi, n, 0), warm(multi))
		r.step("DoMultiCache of hits", read(multi, n, n))
		values := make(map[string]string)
		for i, key := range full {
			values[key] = r.keys[i]
		}
		r.step("MSET", func() error { return rueidis.MSet(client, ctx, values)[full[0]] })
		r.step("MGET of misses", read(mget, n, 0), warm(mget))
		r.step("MGET of hits", read(mget, n, n))
		r.step("DEL", func() error { return client.Do(ctx, client.B().Del().Key(full...).Build()).Error() }, read(mget, 0, 0))
	})
}
