package mirror_test

import (
	"context"
	"errors"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/mirror"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

func TestAKeyOfAnotherTypeIsNoAbsence(t *testing.T) {
	t.Parallel()
	server := StartRedis(t)
	server.Do(t, "HSET", Prefix+"early", "f", "v")
	f := &fixture{t: t, Mirror: open(t, Open(t, OptionsFor(server)))}
	server.Do(t, "RPUSH", Prefix+"late", "v")
	f.wantAll(items{"early": failed, "late": failed}, nearcache.Fresh())
	if wrong, ok := errors.AsType[*nearcache.WrongTypeError](f.wantError("late", nil)); !ok || wrong.Type != "list" {
		t.Errorf("%+v", wrong)
	}
	server.Do(t, "DEL", Prefix+"early")
	server.Do(t, "SET", Prefix+"late", "v")
	nearcachetest.EventuallyMirrored(t, Patience, items{"late": "v"}, f.Mirror)
}

func TestNewNamesAMissingPermission(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, "SET", Prefix+"k", "v")
	for _, command := range []string{"scan", "pttl"} {
		server.Do(t, "ACL", "SETUSER", command, "on", ">secret", "~*", "+@all", "-"+command)
		options := OptionsFor(server)
		options.Redis.Username, options.Redis.Password = command, "secret"
		_, err := mirror.New(Bounded(t), Open(t, options), configOf())
		Mentions(t, err, "NOPERM", command)
	}
}

func TestTheTypePermissionIsOptional(t *testing.T) {
	t.Parallel()
	server := StartRedis(t)
	server.Do(t, "HSET", Prefix+"hash", "f", "v")
	server.Do(t, "ACL", "SETUSER", "default", "-type")
	f := &fixture{t: t, Mirror: open(t, Open(t, OptionsFor(server)))}
	f.wantAll(items{"hash": failed})
}

// A clustered is a mirror of keys on all primaries of a cluster.
type clustered struct {
	fixture
	*ClusterNode
	held items
}

func startClustered(t *testing.T, config redistest.ClusterConfig, adjust ...func(*nearcache.Options)) *clustered {
	c := &clustered{fixture: fixture{t: t}, held: items{}, ClusterNode: StartCluster(t, config, func(o *nearcache.Options) {
		Impatient(o)
		for _, change := range adjust {
			change(o)
		}
	})}
	keys, _ := c.Spread(t)
	for _, key := range keys {
		c.write(key, "old")
	}
	return c
}

func (c *clustered) write(key, value string) {
	c.Write(c.t, key, value)
	c.held[key] = value
}

// wantFresh waits for an answer to a fresh listing. The mirror may fail until then, but its first answer must be right.
func (c *clustered) wantFresh() {
	c.t.Helper()
	wantFresh(c.t, c.Mirror, c.held)
}

func wantFresh(t *testing.T, m *mirror.Mirror[string], want items) {
	t.Helper()
	Eventually(t, "the mirror answers", func() bool {
		held, err := list(t.Context(), m, nearcache.Fresh())
		answered := err == nil
		for _, value := range held {
			answered = answered && value != failed
		}
		if answered && !maps.Equal(held, want) {
			t.Fatalf("the mirror holds %v; want %v", held, want)
		}
		return answered
	})
}

func TestAClusterWhileSlotsMove(t *testing.T) {
	t.Parallel()
	c, ctx := startClustered(t, redistest.ClusterConfig{Replicas: -1}), t.Context()
	slot := c.SlotOf(t, "{tag}0")
	primaries, err := c.Primaries(ctx)
	Check(t, err)
	to := primaries[0]
	if to == c.OwnerOf(t, "{tag}0") {
		to = primaries[1]
	}
	from, err := c.BeginMigration(ctx, slot, to)
	Check(t, err)
	c.write("{tag}early", "only at the target")
	c.Mirror = open(t, c.Client)
	c.wantFresh()
	Check(t, c.MigrateKeys(ctx, slot, from, to))
	c.write("{tag}1", "new")
	c.wantFresh()
	Check(t, c.EndMigration(ctx, slot, to))
	c.write("{tag}2", "new")
	c.wantFresh()

	// A primary without slots has no tracking connection, so nothing announces the keys that it accepts.
	added, err := c.AddPrimary(ctx)
	Check(t, err)
	from, err = c.BeginMigration(ctx, slot, added)
	Check(t, err)
	c.write("{tag}unannounced", "new")
	c.want("{tag}unannounced", "new", nearcache.Fresh())
	brief, cancel := context.WithTimeout(ctx, 500*time.Millisecond) // it would wait for the end of the migration
	defer cancel()
	if n, err := c.Len(brief, nearcache.Fresh()); !errors.Is(err, nearcache.ErrUnavailable) {
		t.Fatalf("%d, %v", n, err)
	}
	Eventually(t, "the mirror knows of the migration", func() bool {
		err := c.Stats().Err
		return err != nil && strings.Contains(err.Error(), "not tracked yet")
	})
	Eventually(t, "the copy answers only for the other slots", func() bool {
		_, err := c.Get(ctx, "{tag}unannounced", nearcache.BypassRedis)
		other, _ := c.Get(ctx, "key0", nearcache.BypassRedis)
		return errors.Is(err, nearcache.ErrUnavailable) && other == "old"
	})
	Check(t, c.MigrateKeys(ctx, slot, from, added))
	Check(t, c.EndMigration(ctx, slot, added))
	c.wantFresh()
}

// The tracking connections stay up, but only CLUSTER NODES would reveal a migration to an untracked primary.
func TestAnUnknownMigrationStateEndsTheBound(t *testing.T) {
	t.Parallel()
	c := startClustered(t, redistest.ClusterConfig{Replicas: -1})
	c.Mirror = open(t, c.Client)
	c.wantFresh()
	primary := c.OwnerOf(t, "key0")
	primary.Do(t, "ACL", "SETUSER", "default", "-cluster", "+cluster|slots", "+cluster|shards", "+cluster|myid")
	AwaitPast(time.Now().Add(bound))
	ended, cancel := context.WithCancel(t.Context()) // so that the reads do not wait
	cancel()
	for _, key := range []string{"key0", "absent"} {
		if value, err := c.Get(ended, key); !errors.Is(err, nearcache.ErrUnavailable) {
			t.Errorf("%q is %q, %v", key, value, err)
		}
	}
	primary.Do(t, "ACL", "SETUSER", "default", "+cluster")
	c.wantFresh()
}
