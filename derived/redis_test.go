package derived_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/mirror"
)

// The tests in this file need real servers.

// awaitKept reads a page until it is kept with the expected value.
func awaitKept(t *testing.T, pages *pageCache, key, expected string) {
	t.Helper()
	Eventually(t, fmt.Sprintf("%q is kept as %q", key, expected), func() bool {
		before := pages.Stats().Hits
		page, _ := pages.Get(t.Context(), key)
		return page == expected && pages.Stats().Hits > before
	})
}

func TestRueidisReadsAreInputs(t *testing.T) {
	t.Parallel()
	server := StartRedis(t)
	client, redis := Wrapped(t, OptionsFor(server))
	text := func(result rueidis.RedisResult) string {
		value, _ := result.ToAny()
		return fmt.Sprint(value)
	}
	get := func(key string) rueidis.Cacheable { return redis.B().Get().Key(key).Cache() }
	for name, c := range map[string]struct {
		read   func(ctx context.Context, key string) string
		write  string
		format string // of the page; empty if it is not kept
	}{
		"GET": {func(ctx context.Context, key string) string { return text(redis.DoCache(ctx, get(key), time.Hour)) }, "SET", "%d"},
		"HGETALL": {func(ctx context.Context, key string) string {
			return text(redis.DoCache(ctx, redis.B().Hgetall().Key(key).Cache(), time.Hour))
		}, "HSET f", "map[f:%d]"},
		"MGET": {func(ctx context.Context, key string) string {
			return text(redis.DoCache(ctx, redis.B().Mget().Key(key+"-absent", key).Cache(), time.Hour))
		}, "SET", "[<nil> %d]"},
		"DoMultiCache": {func(ctx context.Context, key string) string {
			return text(redis.DoMultiCache(ctx, rueidis.CT(get(key+"-absent"), 2*time.Hour), rueidis.CT(get(key), time.Hour))[1])
		}, "SET", "%d"},
		"Do":     {func(ctx context.Context, key string) string { return text(redis.Do(ctx, rueidis.Completed(get(key)))) }, "SET", ""},
		"no TTL": {func(ctx context.Context, key string) string { return text(redis.DoCache(ctx, get(key), 0)) }, "SET", ""},
		"untracked": {func(ctx context.Context, key string) string {
			redis.DoCache(ctx, get("elsewhere"), time.Hour)
			return text(redis.DoCache(ctx, get(key), time.Hour))
		}, "SET", ""},
	} {
		t.Run(name, func(t *testing.T) {
			key := Prefix + name
			pages := newPages(t, client, name, func(ctx context.Context, key string) (string, error) { return c.read(ctx, key), nil })
			for version := range 6 { // enough wasted fills for the drop-in client to stop filling
				write := strings.Fields(c.write)
				server.Do(t, append(append([]string{write[0], key}, write[1:]...), fmt.Sprint(version))...)
				Fence(t, client)
				if c.format == "" {
					wantUnkept(t, pages, key, fmt.Sprint(version), "")
					continue
				}
				want(t, pages, key, fmt.Sprintf(c.format, version))
				wantHit(t, pages, key, fmt.Sprintf(c.format, version))
				if left := time.Until(pages.Explain(key).Expires); left <= 0 || left > time.Hour {
					t.Errorf("the value expires in %v", left)
				}
			}
		})
	}
	pages := newPages(t, client, "own", func(ctx context.Context, key string) (string, error) {
		return text(redis.DoCache(ctx, get(key), time.Hour)), nil
	})
	keep(t, pages, Prefix+"own", "<nil>")
	Check(t, redis.Do(t.Context(), redis.B().Set().Key(Prefix+"own").Value("written").Build()).Error())
	want(t, pages, Prefix+"own", "written")
	Fence(t, client)
	keep(t, pages, Prefix+"own", "written")
	Check(t, client.SetBypass(t.Context(), "rueidis", nearcache.BypassL1))
	wantUnkept(t, pages, Prefix+"own", "written", "bypassed")
}

func TestInputsOnSeveralShards(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, nil)
	keys := n.KeyOfEach(t)
	pages, all := newPages(t, n.Client, "pages", joining(n.Cache)), strings.Join(keys, "+")
	values := []string{"-", "-", "-"}
	for i, key := range keys {
		awaitKept(t, pages, all, strings.Join(values, ""))
		values[i] = fmt.Sprint(i)
		n.Write(t, key, values[i])
		want(t, pages, all, strings.Join(values, ""), nearcache.Fresh())
	}

	// The old owner drops the key, and not every version of Redis announces that.
	awaitKept(t, pages, all, "012")
	Check(t, n.StealSlot(Bounded(t), n.SlotOf(t, keys[2]), n.OwnerOf(t, keys[0])))
	awaitKept(t, pages, all, "01-")
	n.Write(t, keys[2], "moved")
	awaitKept(t, pages, all, "01moved")

	n.OwnerOf(t, keys[1]).Do(t, "FLUSHALL")
	want(t, pages, all, "0-moved", nearcache.Fresh())
}

// The key is at the target of a migration, so the owner of its slot announces nothing. A flush names no keys.
func TestAMirroredInputFollowsAllPrimaries(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, Impatient)
	keys := n.KeyOfEach(t)
	key, target := keys[0], n.OwnerOf(t, keys[1])
	_, err := n.BeginMigration(t.Context(), n.SlotOf(t, key), target)
	Check(t, err)
	n.Write(t, key, "v")
	var m *mirror.Mirror[string]
	Eventually(t, "the mirror starts", func() bool {
		m, _ = mirror.New(t.Context(), n.Client, mirror.Config[string]{Name: "copy", Prefix: Prefix, Codec: nearcache.String()})
		return m != nil
	})
	pages := newPages(t, n.Client, "pages", joining(m))
	awaitKept(t, pages, key, "v")

	target.Do(t, "FLUSHALL")
	AwaitPast(time.Now().Add(n.Client.MaxStaleness()))
	if page, _ := pages.Get(t.Context(), key); page == "v" {
		t.Fatalf("the page has outlived its input\n%v", pages.Explain(key))
	}
	awaitKept(t, pages, key, "-")
}

// The test is not parallel, because replication passes a proxy in this process. Beside tests that only compute, the
// replica can lag too far for a node to follow it.
func TestInputsFromReplicas(t *testing.T) {
	for name, start := range map[string]func(*testing.T, int, func(*Replicated, *nearcache.Options)) *Replicated{"read": StartReplicated, "followed": StartFollowing} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := start(t, 1, nil)
			pages := newPages(t, n.Client, "pages", joining(n.Cache))
			n.Write(t, "a", "1")
			awaitKept(t, pages, "a+b", "1-")

			n.Stream.Hold(DataReplies)
			defer n.Stream.Release(DataReplies)
			Check(t, n.Cache.Set(t.Context(), "b", "own"))
			want(t, pages, "a+b", "1own")
			AwaitPast(n.Write(t, "a", "2").Add(n.Client.MaxStaleness()))
			want(t, pages, "a+b", "2own")
			n.Stream.Release(DataReplies)
			awaitKept(t, pages, "a+b", "2own")
		})
	}
}

func TestDegradedInputsAreNotKept(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Users: []string{"node on >secret ~* +@all -client"}})
	options := OptionsFor(server)
	options.Redis.Username, options.Redis.Password = "node", "secret"
	Degrading(&options, Endless)
	client := Open(t, options)
	pages := newPages(t, client, "pages", joining(StringCache(t, client, nil)))
	for _, value := range []string{"old", "new"} {
		server.Do(t, "SET", Prefix+"a", value)
		wantUnkept(t, pages, "a", value, "no tracking connection")
	}
}
