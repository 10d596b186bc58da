package topology_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A replica that stops mirroring its primary is left before it vouches for a write that it has not announced.
func TestReplicaThatDiffersIsLeft(t *testing.T) {
	t.Parallel()
	flaws := map[string]func(t *testing.T, primary, replica *redistest.Server){
		"unexpected_error_replies": func(t *testing.T, primary, _ *redistest.Server) { primary.Do(t, "FLUSHDB") },
		"replica-read-only": func(t *testing.T, primary, replica *redistest.Server) {
			replica.Do(t, "CONFIG", "SET", "replica-read-only", "no")
			replica.Do(t, "DEL", Prefix+"k")
			primary.Do(t, "DEL", Prefix+"k")
		},
		"evicted_keys": func(t *testing.T, primary, replica *redistest.Server) {
			for _, setting := range [][2]string{{"replica-ignore-maxmemory", "no"}, {"maxmemory-policy", "allkeys-random"}, {"maxmemory", "1"}} {
				replica.Do(t, "CONFIG", "SET", setting[0], setting[1])
			}
			Eventually(t, "the replica has evicted the key", func() bool { _, ok := Stored(t, replica, Prefix+"k"); return !ok })
			replica.Do(t, "CONFIG", "SET", "maxmemory", "0")
			primary.Do(t, "DEL", Prefix+"k")
		},
	}
	for use, follows := range map[string]bool{"followed": true, "read": false} {
		for flaw, deleteKey := range flaws {
			t.Run(use+"/"+flaw, func(t *testing.T) {
				t.Parallel()
				n := &Replicated{Primary: redistest.Start(t, redistest.Config{Settings: []string{"repl-diskless-sync-delay 0"}})}
				n.Write(t, "k", "old")
				replica := redistest.StartReplica(t, n.Primary, redistest.Config{Settings: []string{`rename-command FLUSHDB ""`}})
				var log Logs
				options := OptionsFor(n.Primary)
				options.Redis.Standalone.ReplicaAddress, options.FollowReplicas, options.Logger = []string{replica.Addr()}, follows, log.Logger()
				await := n.AwaitFollowing
				if !follows {
					options.Redis.ReadNodeSelector, await = rueidis.PreferReplicaNodeSelector(), n.AwaitReplica
				}
				n.Client = Open(t, options)
				n.Cache = StringCache(t, n.Client, nil)
				await(t)
				Warm(t, n.Cache, "k", "old")

				deleteKey(t, n.Primary, replica)
				deleted := time.Now()
				Eventually(t, "the watermark has passed the deletion", func() bool {
					now, link := time.Now(), n.Client.Stats().Link
					return link.Live && now.Add(-link.Staleness).After(deleted)
				})
				if value, err := n.Cache.Get(t.Context(), "k"); follows && !errors.Is(err, nearcache.ErrNotFound) {
					t.Fatalf("%q, %v", value, err)
				}
				Eventually(t, "the primary is used, and Health and the log say why", func() bool {
					_, read := n.Reader()
					health := n.Client.Health()
					return !read && n.Follows() == "" && health.Ready && strings.Contains(health.Reason, flaw) && strings.Contains(log.String(), flaw)
				})
				if value, err := n.Cache.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrNotFound) {
					t.Errorf("%q, %v", value, err)
				}
			})
		}
	}
}

// A replica that differs from the start is not used until it is sound.
func TestReplicaThatDiffersIsUsedOnceItIsSound(t *testing.T) {
	t.Parallel()
	n := PrepareReplicated(t, 1, func(n *Replicated, o *nearcache.Options) {
		n.Replicas[0].Do(t, "CONFIG", "SET", "replica-read-only", "no")
		o.FollowReplicas = true
	})
	Eventually(t, "Health says why", func() bool { return strings.Contains(n.Client.Health().Reason, "accepts writes") })
	if links := n.Client.Stats().Links; len(links) != 1 || links[0].Follows != "" {
		t.Errorf("the replica is used: %+v", links)
	}
	n.Replicas[0].Do(t, "CONFIG", "SET", "replica-read-only", "yes")
	n.AwaitFollowing(t)
	Eventually(t, "Health has nothing to say", func() bool { return n.Client.Health().Reason == "" })
}
