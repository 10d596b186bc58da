package topology_test

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/wire/conn"
)

// moving is a node whose Redis has a name that leads to one of two servers.
type moving struct {
	old, next *redistest.Server
	name      *redistest.Name
	client    *nearcache.Client
	cache     *nearcache.Cache[string]
}

func startMoving(t *testing.T, change func(*nearcache.Options)) *moving {
	t.Helper()
	m := &moving{old: redistest.Start(t, redistest.Config{})}
	m.next = redistest.StartReplica(t, m.old, redistest.Config{})
	m.name = redistest.StartName(t, m.old)
	options := OptionsAt(m.name.Addr())
	if change != nil {
		change(&options)
	}
	m.client = Open(t, options)
	m.cache = StringCache(t, m.client, nil)
	return m
}

// failover makes a primary of the next server and a replica of the old one, which lives on.
func (m *moving) failover(t *testing.T) {
	t.Helper()
	m.next.Do(t, "REPLICAOF", "NO", "ONE")
	m.name.Lead(m.next)
	m.old.Do(t, "REPLICAOF", "127.0.0.1", strconv.Itoa(m.next.Port()))
	m.old, m.next = m.next, m.old
}

// Writers of all kinds go on while the name moves there and back. None sees an error, and each write is on the primary afterwards.
func TestWritesFollowTheName(t *testing.T) {
	t.Parallel()
	m := startMoving(t, func(o *nearcache.Options) { o.Canary = 20 * time.Millisecond })
	wrapped, err := m.client.Rueidis()
	Check(t, err)
	kinds := map[string]func(key, value string) error{
		"Set":     func(key, value string) error { return m.cache.Set(t.Context(), key, value) },
		"SetMany": func(key, value string) error { return m.cache.SetMany(t.Context(), map[string]string{key: value}) },
		"rueidis": func(key, value string) error {
			return wrapped.Do(t.Context(), wrapped.B().Set().Key(Prefix+key).Value(value).Build()).Error()
		},
		"a script": func(key, value string) error {
			return rueidis.NewLuaScript(`return redis.call("SET", KEYS[1], ARGV[1])`).Exec(t.Context(), wrapped, []string{Prefix + key}, []string{value}).Error()
		},
	}
	ctx, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	for kind, write := range kinds {
		writers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				if err := write(kind, strconv.Itoa(i)); err != nil {
					t.Errorf("%s: %v", kind, err)
				}
			}
		})
	}
	for range 2 {
		m.failover(t)
		soon, cancel := context.WithTimeout(t.Context(), Slow/2) // the write does not wait for RemoteTimeout
		Check(t, m.cache.Set(soon, "k", "v"))
		cancel()
		AwaitReady(t, m.client)
		Check(t, m.next.AwaitInSync(t.Context()))
	}
	stop()
	writers.Wait()
	for kind, write := range kinds {
		Check(t, write(kind, "last"))
		reply := m.old.Do(t, "GET", Prefix+kind)
		if value, _ := reply.ToString(); value != "last" {
			t.Errorf("%s has written elsewhere: the primary holds %q", kind, value)
		}
	}
}

// The demoted server falls behind, so whatever is read there is old.
func TestReadsFollowTheName(t *testing.T) {
	t.Parallel()
	m := startMoving(t, nil)
	Check(t, m.cache.Set(t.Context(), "k", "before"))
	for range 20 { // over all connections
		Want(t, m.cache, "k", "before", nearcache.BypassL1)
	}
	m.failover(t)
	Demote(t, m.next)
	for i := range 20 {
		value := fmt.Sprint("after", i)
		m.old.Do(t, "SET", Prefix+"k", value)
		Want(t, m.cache, "k", value, nearcache.Fresh())
		Want(t, m.cache, "k", value, nearcache.BypassL1)
	}
}

// The handshake finds a primary, and its replies arrive after a demotion. A read that needs a later instant must check
// the role itself.
func TestSlowHandshakeDoesNotConfirmADemotedServer(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	proxy := StartProxy(t, server)
	options := OptionsAt(proxy.Addr())
	options.MaxStaleness = Endless // so that no heartbeat finds the demotion
	OneConnection(&options)
	client := Open(t, options)
	cache := StringCache(t, client, nil)
	server.Do(t, "SET", Prefix+"k", "old")

	checked := regexp.MustCompile(`flags=\w*t.* cmd=(role|info)`)
	hasCheckedRole := func() bool { return checked.MatchString(Text(t, server, "CLIENT", "LIST")) }
	proxy.RefuseLinks(true)
	AwaitDown(t, client)
	Eventually(t, "the first tracking connection is gone", func() bool { return !hasCheckedRole() })
	proxy.Hold(LinkReplies)
	proxy.RefuseLinks(false)
	Eventually(t, "the next handshake has checked the role", hasCheckedRole)
	Demote(t, server)
	demoted := time.Now()
	proxy.Release(LinkReplies)
	Eventually(t, "the connection is live", func() bool { return client.Health().Link.Live })

	value, err := cache.Get(t.Context(), "k", nearcache.MaxStaleness(time.Since(demoted)))
	if !errors.Is(err, conn.ErrNotPrimary) {
		t.Errorf("the read of a demoted server returned %q, %v; want ErrNotPrimary", value, err)
	}
}

// The demoted server answers no reads while it has no primary. They are answered by the next one, without an error.
func TestReadsLeaveAReplicaThatRefusesThem(t *testing.T) {
	t.Parallel()
	for name, read := range map[string]func(context.Context, *moving, rueidis.Client) (string, error){
		"Get": func(ctx context.Context, m *moving, _ rueidis.Client) (string, error) { return m.cache.Get(ctx, "k") },
		"GetMany": func(ctx context.Context, m *moving, _ rueidis.Client) (string, error) {
			items, err := m.cache.GetMany(ctx, []string{"k", "none"})
			return items["k"], err
		},
		"DoCache": func(ctx context.Context, _ *moving, r rueidis.Client) (string, error) {
			return r.DoCache(ctx, r.B().Get().Key(Prefix+"k").Cache(), time.Hour).ToString()
		},
		"MGET": func(ctx context.Context, _ *moving, r rueidis.Client) (string, error) {
			values, err := r.DoCache(ctx, r.B().Mget().Key(Prefix+"k").Cache(), time.Hour).AsStrSlice()
			return strings.Join(values, ""), err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := startMoving(t, func(o *nearcache.Options) { o.MaxStaleness = Endless }) // so that the link is slow to notice
			wrapped, err := m.client.Rueidis()
			Check(t, err)
			m.old.Do(t, "SET", Prefix+"k", "v")
			Check(t, wrapped.Do(t.Context(), wrapped.B().Get().Key(Prefix+"k").Build()).Error())
			m.old.Do(t, "CONFIG", "SET", "replica-serve-stale-data", "no")
			Eventually(t, "the replica has the value", func() bool {
				_, ok := Stored(t, m.next, Prefix+"k")
				return ok
			})
			m.next.Do(t, "REPLICAOF", "NO", "ONE")
			m.name.Lead(m.next)
			Demote(t, m.old)
			if got, err := read(Bounded(t), m, wrapped); got != "v" || err != nil {
				t.Errorf("%q, %v", got, err)
			}
		})
	}
}

// Behind the name are two primaries that know nothing of each other. All connections lead to one of them.
func TestANameOfTwoPrimaries(t *testing.T) {
	t.Parallel()
	one, two := redistest.Start(t, redistest.Config{}), redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsAt(redistest.StartName(t, one, two).Addr()))
	cache := StringCache(t, client, nil)
	for i := range 50 {
		Check(t, cache.Set(t.Context(), strconv.Itoa(i), "v"))
	}
	if a, b := CountKeys(t, one), CountKeys(t, two); min(a, b) != 0 || max(a, b) < 50 {
		t.Errorf("one has %d keys and the other %d", a, b)
	}
}

func TestANameOfAReplicaOnly(t *testing.T) {
	t.Parallel()
	primary := redistest.Start(t, redistest.Config{})
	replica := redistest.StartReplica(t, primary, redistest.Config{})
	_, err := nearcache.Open(t.Context(), OptionsAt(redistest.StartName(t, replica).Addr()))
	Mentions(t, err, "slave", "connect to the primary")
}

// The link stays, and the name leads to a replica: no new connection can be made, and Health says so.
func TestHealthKnowsThatWritesReachNobody(t *testing.T) {
	t.Parallel()
	m := startMoving(t, Impatient)
	wrapped, err := m.client.Rueidis()
	Check(t, err)
	m.name.Lead(m.next)
	if err := wrapped.Dedicated(func(d rueidis.DedicatedClient) error { return d.Do(t.Context(), d.B().Ping().Build()).Error() }); !errors.Is(err, conn.ErrNotPrimary) {
		t.Errorf("a new connection to a replica: %v", err)
	}
	m.name.Lead(m.old)
	AwaitReady(t, m.client)
	Eventually(t, "writes reach Redis", func() bool { return m.cache.Set(t.Context(), "k", "v") == nil })
}
