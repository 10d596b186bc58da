package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/localcache"
)

// A goRedisBench has clients of go-redis for the same keys.
type goRedisBench struct {
	server   *redistest.Server
	plain    *redis.Client
	own      *redis.Client // with go-redis's client-side cache
	answered *redis.Client // with a hook that answers at once: what go-redis itself costs
	least    *redis.Client // with the hook that follows
	leastOf  *doesTheLeast
	sketch   *redis.Client // with the hook that follows
	sketchOf sketchedCache
	attached *redis.Client
	near     *goredis.Near
	keys     []string // strings
	hashes   []string // of 20 fields
	never    int      // numbers keys that do not exist
}

const goRedisKeys = 1024 // a power of two, so that picking a key costs nothing to speak of

// goRedises compares go-redis after goredis.Attach with go-redis as it is.
func goRedises(ctx context.Context, server *redistest.Server, rounds int) (rows []row, err error) {
	b, err := openGoRedis(ctx, server)
	if err != nil {
		return nil, err
	}
	defer b.close(ctx)
	for _, measure := range []func(context.Context, int) ([]row, error){b.hits, b.maps, b.pipelines, b.misses} {
		more, err := measure(ctx, rounds)
		if err != nil {
			return nil, err
		}
		rows = append(rows, more...)
	}
	return rows, nil
}

func openGoRedis(ctx context.Context, server *redistest.Server) (b *goRedisBench, err error) {
	data, err := bare(server)
	if err != nil {
		return nil, err
	}
	defer data.Close()
	b = &goRedisBench{server: server}
	if b.keys, err = seed(ctx, data, goRedisKeys); err != nil {
		return nil, err
	}
	b.plain, b.answered, b.least, b.sketch, b.attached = b.client(nil), b.client(nil), b.client(nil), b.client(nil), b.client(nil)
	b.own = b.client(&redis.ClientSideCacheConfig{MaxEntries: 1 << 17})
	b.answered.AddHook(answersAtOnce{})
	b.leastOf = &doesTheLeast{value: strings.Repeat("x", 120)}
	b.least.AddHook(b.leastOf)
	b.sketchOf = make(sketchedCache)
	for _, key := range b.keys {
		b.sketchOf[key] = strings.Clone(b.leastOf.value)
	}
	b.sketch.AddHook(b.sketchOf)
	if b.near, err = goredis.Attach(ctx, b.attached, prefix); err != nil {
		return nil, err
	}
	for i := range goRedisKeys {
		hash := fmt.Sprint(prefix, "hash:", i)
		var fields []any
		for field := range 20 {
			fields = append(fields, fmt.Sprint("field", field), fmt.Sprint("value", field))
		}
		if err := b.plain.HSet(ctx, hash, fields...).Err(); err != nil {
			return nil, err
		}
		b.hashes = append(b.hashes, hash)
	}
	return b, nil
}

func (b *goRedisBench) client(cache *redis.ClientSideCacheConfig) *redis.Client {
	return redis.NewClient(&redis.Options{Addr: b.server.Addr(), Protocol: 3, ClientSideCacheConfig: cache})
}

func (b *goRedisBench) close(ctx context.Context) {
	_ = b.near.Close(ctx)
	for _, client := range []*redis.Client{b.plain, b.own, b.answered, b.least, b.sketch, b.attached} {
		_ = client.Close()
	}
}

// answersAtOnce is a hook with an answer to every GET.
type answersAtOnce struct{}

func (answersAtOnce) DialHook(next redis.DialHook) redis.DialHook { return next }

func (answersAtOnce) ProcessHook(redis.ProcessHook) redis.ProcessHook {
	return func(_ context.Context, cmd redis.Cmder) error {
		cmd.(*redis.StringCmd).SetVal("a thing of use")
		return nil
	}
}

func (answersAtOnce) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

// doesTheLeast is a hook that does what every memory with a bound has to do: it reads the clock, and gives the caller a string of its own. It looks nothing up. Of a pipeline
// it answers what memory would hold.
type doesTheLeast struct{ value string }

func (*doesTheLeast) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h *doesTheLeast) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		get, ok := cmd.(*redis.StringCmd)
		if !ok || localcache.Now() < 0 {
			return next(ctx, cmd)
		}
		get.SetVal(strings.Clone(h.value))
		return nil
	}
}

func (h *doesTheLeast) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		if len(cmds) <= pipelineHeld { // go-redis's own
			return next(ctx, cmds)
		}
		for _, cmd := range cmds[:pipelineHeld] {
			cmd.(*redis.StringCmd).SetVal(strings.Clone(h.value))
		}
		return next(ctx, cmds[pipelineHeld:])
	}
}

// A sketchedCache adds to the floor what no coherent cache in a hook can avoid. It looks keys up in a map, and sends PTTL and INFO server with the misses. It has no
// bound, no order and no eviction, and it stores nothing.
type sketchedCache map[string]string

func (sketchedCache) DialHook(next redis.DialHook) redis.DialHook { return next }

func (s sketchedCache) answer(cmd redis.Cmder) bool {
	value, ok := s[cmd.Args()[1].(string)]
	if ok {
		cmd.(*redis.StringCmd).SetVal(strings.Clone(value))
	}
	return ok
}

func (s sketchedCache) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if _, isGet := cmd.(*redis.StringCmd); isGet && localcache.Now() > 0 && s.answer(cmd) {
			return nil
		}
		return next(ctx, cmd)
	}
}

func (s sketchedCache) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		if len(cmds) <= pipelineHeld { // go-redis's own
			return next(ctx, cmds)
		}
		var batch []redis.Cmder
		for _, cmd := range cmds {
			if !s.answer(cmd) {
				batch = append(batch, cmd, redis.NewIntCmd(ctx, "pttl", cmd.Args()[1]))
			}
		}
		return next(ctx, append(batch, redis.NewStringCmd(ctx, "info", "server")))
	}
}

// nearFloor is the target of a time, as a multiple of its floor: the measured minimum cost of any client-side cache.
// A hit adds the lookup.
const nearFloor = 1.15

// againstFloor returns the rows of a time against its floor, and against that of a sketchedCache.
func againstFloor(what, floorIs, sketchIs string, attached, least, sketch time.Duration, note func(a, b time.Duration) string) []row {
	return []row{
		atMost(what+", against the floor: "+floorIs, ratio(attached, least), nearFloor, note(attached, least)),
		untargeted("  against the floor with "+sketchIs, ratio(attached, sketch)),
	}
}

func untargeted(what string, figure float64) row {
	return row{what, fmt.Sprintf("%.2f×", figure), "", true}
}

// shuffledMedians times operations in a random order. In a fixed one, the same contender would always pay for the background work and the cache misses that another causes.
func shuffledMedians(n int, operations ...func(i int)) (medians []time.Duration) {
	all := make([][]time.Duration, len(operations))
	for i := range n {
		for _, o := range rand.Perm(len(operations)) {
			began := time.Now()
			operations[o](i)
			all[o] = append(all[o], time.Since(began))
		}
	}
	for _, times := range all {
		medians = append(medians, percentile(times, 0.5))
	}
	return medians
}

// reader reads keys with one command, in turn.
func reader(keys []string, read func(key string) error) func(worker, count int) {
	return func(worker, count int) {
		for i := range count {
			if err := read(keys[(i+worker*goRedisKeys/2)&(goRedisKeys-1)]); err != nil {
				panic(err)
			}
		}
	}
}

// warmUp reads until memory answers everything.
func (b *goRedisBench) warmUp(reads ...func(worker, count int)) error {
	hits := func() uint64 { return b.near.Client().Stats().Caches["rueidis"].LocalHits }
	for range 50 {
		before := hits()
		for _, read := range reads {
			read(0, goRedisKeys)
		}
		if hits()-before == goRedisKeys {
			return nil
		}
	}
	return fmt.Errorf("L1 does not hold %d replies", goRedisKeys)
}

func (b *goRedisBench) hits(ctx context.Context, rounds int) ([]row, error) {
	get := func(client *redis.Client) func(worker, count int) {
		return reader(b.keys, func(key string) error {
			_, err := client.Get(ctx, key).Result()
			return err
		})
	}
	attached, own := get(b.attached), get(b.own)
	if err := b.warmUp(attached, own); err != nil {
		return nil, err
	}
	contenders := []contender{{"attached", attached}, {"own cache", own}, {"answered at once", get(b.answered)}, {"a clock and a copy", get(b.least)}, {"and a map", get(b.sketch)}}
	one, two := race(contenders, 1, rounds), race(contenders, 2, rounds)
	var rows []row
	for _, c := range contenders {
		rows = append(rows, row{"  Get: " + c.name, fmt.Sprintf("%s, two goroutines %s", thousandths(one[c.name]), thousandths(two[c.name])), "", true})
	}
	for _, times := range []struct {
		on string
		of map[string]time.Duration
	}{{"", one}, {", two goroutines", two}} {
		rows = append(rows, againstFloor("Get hit"+times.on, "the clock and a copy", "a map lookup", times.of["attached"], times.of["a clock and a copy"], times.of["and a map"], raced)...)
		rows = append(rows, atMost("  against go-redis's own cache", ratio(times.of["attached"], times.of["own cache"]), 0.4, ""))
	}
	return rows, nil
}

func (b *goRedisBench) maps(ctx context.Context, rounds int) ([]row, error) {
	getAll := func(client *redis.Client) func(worker, count int) {
		return reader(b.hashes, func(key string) error {
			fields, err := client.HGetAll(ctx, key).Result()
			if err == nil && len(fields) != 20 {
				err = fmt.Errorf("%d fields", len(fields))
			}
			return err
		})
	}
	attached, own := getAll(b.attached), getAll(b.own)
	if err := b.warmUp(attached, own); err != nil {
		return nil, err
	}
	contenders := []contender{{"attached", attached}, {"own cache", own}}
	one, two := race(contenders, 1, rounds), race(contenders, 2, rounds)
	note := fmt.Sprintf(" (%s to %s)", thousandths(one["attached"]), thousandths(one["own cache"]))
	return []row{
		atMost("HGetAll hit of 20 fields, against go-redis's own cache", ratio(one["attached"], one["own cache"]), 0.5, note),
		atMost("the same, two goroutines", ratio(two["attached"], two["own cache"]), 0.5, ""),
	}, nil
}

// pipelines reads 100 keys together, of which 10 are never held. Beyond the floor, those 10 fill L1.
func (b *goRedisBench) pipelines(ctx context.Context, rounds int) (rows []row, err error) {
	large := make([]string, pipelineHeld)
	for i := range large {
		large[i] = fmt.Sprint(prefix, "large:", i)
		if err := b.plain.Set(ctx, large[i], strings.Repeat("x", 10<<10), 0).Err(); err != nil {
			return nil, err
		}
	}
	for _, values := range []struct {
		of    string
		bytes int
		keys  []string
		cpu   float64 // the target of Redis CPU; 0 where the floor leaves no room for one
	}{{"120 bytes", 120, b.keys[:pipelineHeld], 0}, {"10 KiB", 10 << 10, large, 0.3}} {
		b.leastOf.value = strings.Repeat("x", values.bytes)
		for _, key := range values.keys {
			b.sketchOf[key] = strings.Clone(b.leastOf.value)
		}
		attached, least, plain := b.pipeline(ctx, b.attached, values.keys), b.pipeline(ctx, b.least, values.keys), b.pipeline(ctx, b.plain, values.keys)
		p50 := shuffledMedians(rounds*50, attached, least, b.pipeline(ctx, b.sketch, values.keys), plain)
		rows = append(rows, againstFloor("pipeline of 100 GETs, 90 held, values of "+values.of+", p50", "10 GETs and 90 copies", "map lookups, PTTL and INFO server", p50[0], p50[1], p50[2], timed)...)
		rows = append(rows, untargeted("  against plain go-redis", ratio(p50[0], p50[3])))
		var busy [3]time.Duration
		for i, read := range []func(int){attached, least, plain} {
			if busy[i], err = b.serverTime(ctx, func() {
				for n := range rounds * 50 {
					read(n)
				}
			}); err != nil {
				return nil, err
			}
		}
		cpu := untargeted("  Redis CPU, against plain go-redis", ratio(busy[0], busy[2]))
		if values.cpu > 0 {
			cpu = atMost(cpu.what, ratio(busy[0], busy[2]), values.cpu, "")
		}
		rows = append(rows, cpu, floor(ratio(busy[1], busy[2]), "10 GETs"))
	}
	return rows, nil
}

const pipelineHeld = 90

// floor is the row of what no memory can do without. It has no target.
func floor(figure float64, of string) row {
	return untargeted("  the floor: "+of, figure)
}

// pipeline returns a pipeline of GETs of keys that memory holds, and ten that nobody has asked for before.
func (b *goRedisBench) pipeline(ctx context.Context, client *redis.Client, held []string) func(int) {
	return func(int) {
		pipeline := client.Pipeline()
		for _, key := range held {
			pipeline.Get(ctx, key)
		}
		for range 10 {
			b.never++
			pipeline.Get(ctx, fmt.Sprint(prefix, "none:", b.never))
		}
		if cmds, err := pipeline.Exec(ctx); err != redis.Nil || len(cmds) != len(held)+10 { //nolint:errorlint // as go-redis returns it
			panic(fmt.Sprint(len(cmds), err))
		}
	}
}

// serverTime is how long the server's processor is busy while do runs.
func (b *goRedisBench) serverTime(ctx context.Context, do func()) (time.Duration, error) {
	used := func() (total time.Duration, err error) {
		info, err := b.plain.InfoMap(ctx, "cpu").Result()
		if err != nil {
			return 0, err
		}
		for _, name := range []string{"used_cpu_sys", "used_cpu_user"} {
			seconds, err := strconv.ParseFloat(info["CPU"][name], 64)
			if err != nil {
				return 0, err
			}
			total += time.Duration(seconds * float64(time.Second))
		}
		return total, nil
	}
	before, err := used()
	if err != nil {
		return 0, err
	}
	do()
	after, err := used()
	return after - before, err
}

// misses times the first read of keys, which fills nothing after so many, and the second, which fills L1.
// A hook cannot see the connection, so each fill also sends INFO server, to prove which server replied.
func (b *goRedisBench) misses(ctx context.Context, rounds int) ([]row, error) {
	data, err := bare(b.server)
	if err != nil {
		return nil, err
	}
	defer data.Close()
	keys, err := seed(ctx, data, min(1<<17, rounds*1000))
	if err != nil {
		return nil, err
	}
	// Each begins at another quarter of the keys, because Redis finds a key faster if it has just been used.
	get := func(client *redis.Client, quarter int, questions func(p redis.Pipeliner, key string)) func(int) {
		return func(i int) {
			key := keys[(i+quarter*len(keys)/4)%len(keys)]
			var err error
			if questions == nil {
				err = client.Get(ctx, key).Err()
			} else {
				p := client.Pipeline()
				p.Get(ctx, key)
				questions(p, key)
				_, err = p.Exec(ctx)
			}
			if err != nil {
				panic(err)
			}
		}
	}
	before := b.near.Client().Stats().Caches["rueidis"].LocalHits
	first := shuffledMedians(len(keys), get(b.attached, 0, nil), get(b.plain, 1, nil))
	p50 := shuffledMedians(len(keys), get(b.attached, 0, nil), get(b.plain, 1, nil),
		get(b.least, 2, func(p redis.Pipeliner, key string) { p.PTTL(ctx, key) }),
		get(b.sketch, 3, func(p redis.Pipeliner, key string) { p.PTTL(ctx, key); p.Info(ctx, "server") }))
	if hits := b.near.Client().Stats().Caches["rueidis"].LocalHits - before; hits > 2*goRedisKeys {
		return nil, fmt.Errorf("%d of %d reads were hits", hits, len(keys))
	}
	return append(againstFloor("Get miss that fills L1, p50", "GET and PTTL", "INFO server", p50[0], p50[2], p50[3], timed),
		untargeted("  against plain go-redis", ratio(p50[0], p50[1])),
		atMost("Get miss of a key that is read once, p50, against plain go-redis", ratio(first[0], first[1]), nearFloor, "")), nil
}
