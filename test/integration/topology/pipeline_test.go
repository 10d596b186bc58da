package topology_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestClusterPipelineWithADeadline(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, OneConnection)
	redis, err := n.Client.Rueidis()
	Check(t, err)
	keys, b := n.KeyOfEach(t), redis.B()
	incr := func(key string) rueidis.Completed { return b.Incr().Key(Prefix + key).Build() }

	t.Run("the results keep their order", func(t *testing.T) {
		for i, result := range redis.DoMulti(Bounded(t), lists.Map(slices.Repeat(keys, 20), incr)...) {
			if count, err := result.AsInt64(); count != int64(1+i/len(keys)) {
				t.Errorf("command %d returned %d, %v", i, count, err)
			}
		}
	})
	t.Run("a paused shard fails only its own commands, which stay intact", func(t *testing.T) {
		paused := n.OwnerOf(t, keys[0])
		paused.Do(t, "CLIENT", "PAUSE", "600000", "WRITE")
		defer paused.Do(t, "CLIENT", "UNPAUSE")
		var batch rueidis.Commands
		Eventually(t, "the other shards answer in time", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			batch = lists.Map(keys, incr)
			results := redis.DoMulti(ctx, batch...)
			timedOut := errors.Is(results[0].Error(), context.DeadlineExceeded)
			return timedOut && results[1].Error() == nil && results[2].Error() == nil
		})
		paused.Do(t, "CLIENT", "UNPAUSE")
		Check(t, redis.Do(Bounded(t), incr(keys[0])).Error()) // its reply follows the late ones
		for i, key := range keys {
			if parts := batch[i].Commands(); !slices.Equal(parts, []string{"INCR", Prefix + key}) {
				t.Errorf("command %d has become %q", i, parts)
			}
		}
	})
	t.Run("a transaction stays whole", func(t *testing.T) {
		for _, key := range keys {
			results := redis.DoMulti(Bounded(t), b.Multi().Build(), incr(key), incr(key), b.Exec().Build())
			if counts, err := results[3].AsIntSlice(); len(counts) != 2 {
				t.Errorf("EXEC returned %v, %v", counts, err)
			}
		}
	})
	for name, mistake := range map[string]func() rueidis.Commands{
		"a transaction across slots": func() rueidis.Commands {
			return rueidis.Commands{b.Multi().Build(), incr(keys[0]), incr(keys[1]), b.Exec().Build()}
		},
		"a zero command": func() rueidis.Commands { return rueidis.Commands{incr(keys[0]), {}} },
		"an argument after Build": func() rueidis.Commands {
			partial := b.Exists().Key(Prefix + keys[1])
			built := partial.Build()
			partial.Key(Prefix + keys[1])
			return rueidis.Commands{incr(keys[0]), built}
		},
	} {
		t.Run(name+" panics in the caller", func(t *testing.T) {
			commands := mistake()
			defer func() {
				if recover() == nil {
					t.Error("DoMulti did not panic")
				}
				Check(t, redis.Do(Bounded(t), incr(keys[0])).Error())
			}()
			redis.DoMulti(Bounded(t), commands...)
		})
	}
	t.Run("a subscription inside a transaction is an error", func(t *testing.T) {
		ctx, subscribe := Bounded(t), b.Subscribe().Channel("news").Build().Pin()
		Mentions(t, redis.DoMulti(ctx, b.Multi().Build(), subscribe, b.Exec().Build())[1].Error(), "after EXEC")
		Check(t, redis.DoMulti(ctx, b.Multi().Build(), b.Exec().Build(), subscribe)[2].Error())

		dedicated, release := redis.Dedicate()
		defer release()
		Check(t, dedicated.Do(ctx, b.Multi().Build()).Error())
		Mentions(t, dedicated.Do(ctx, subscribe).Error(), "after EXEC")
		Mentions(t, dedicated.DoMulti(ctx, subscribe)[0].Error(), "after EXEC")
		Mentions(t, dedicated.Receive(ctx, subscribe, func(rueidis.PubSubMessage) {}), "after EXEC")
		Check(t, dedicated.Do(ctx, b.Exec().Build()).Error())
		Check(t, dedicated.Do(ctx, subscribe).Error())
	})
}

func TestIdleRedirectorLearnsOfANewOwner(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, nil)
	redis, err := n.Client.Rueidis()
	Check(t, err)
	added, err := n.AddPrimary(t.Context())
	Check(t, err)
	former := n.OwnerOf(t, "k")
	Check(t, n.MigrateSlot(t.Context(), n.SlotOf(t, "k"), added))
	n.AwaitLinks(t, 4)
	Eventually(t, "the redirector knows the new owner", func() bool { return redis.Nodes()[added.Addr()] != nil })
	Check(t, redis.Do(Bounded(t), redis.B().Incr().Key(Prefix+"k").Build()).Error())
	if Rejected(t, former, "incr") != 0 {
		t.Error("the write went to the former owner")
	}
	for _, s := range n.Nodes() {
		if Calls(t, s, "unsubscribe") != 0 {
			t.Error("rueidis has sent the pipeline that should only make it reload its slots")
		}
	}
}

// BenchmarkClusterPipeline sends 30 GETs with a deadline to three shards. cpu-ns/op excludes the servers.
func BenchmarkClusterPipeline(b *testing.B) {
	options := OptionsAt("")
	options.Redis.InitAddress = redistest.StartCluster(b, redistest.ClusterConfig{Replicas: -1}).Addresses()
	_, redis := Wrapped(b, options)
	ctx, cancel := context.WithTimeout(b.Context(), time.Hour)
	defer cancel()
	keys, batch := make([]string, 30), make(rueidis.Commands, 30)
	for i := range keys {
		keys[i] = fmt.Sprint(Prefix, i)
		Check(b, redis.Do(ctx, redis.B().Set().Key(keys[i]).Value("value").Build()).Error())
	}
	b.ReportAllocs()
	before := cpuTime(b)
	for b.Loop() {
		for i, key := range keys {
			batch[i] = redis.B().Get().Key(key).Build()
		}
		for _, result := range redis.DoMulti(ctx, batch...) {
			if err := result.Error(); err != nil {
				b.Fatal(err)
			}
		}
	}
	b.ReportMetric(float64(cpuTime(b)-before)/float64(b.N), "cpu-ns/op")
}
