package mirror_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// walked returns the primaries that get a SCAN during do.
func (c *clustered) walked(do func()) []*redistest.Server {
	c.t.Helper()
	primaries, err := c.Primaries(c.t.Context())
	Check(c.t, err)
	for _, s := range primaries {
		s.Do(c.t, "CONFIG", "RESETSTAT")
	}
	do()
	return slices.DeleteFunc(primaries, func(s *redistest.Server) bool { return Calls(c.t, s, "scan") == 0 })
}

// otherThan returns another primary.
func (c *clustered) otherThan(s *redistest.Server) *redistest.Server {
	primaries, err := c.Primaries(c.t.Context())
	Check(c.t, err)
	return primaries[(slices.Index(primaries, s)+1)%len(primaries)]
}

func (c *clustered) flush(s *redistest.Server) {
	for key := range c.held {
		if c.OwnerOf(c.t, key) == s {
			delete(c.held, key)
		}
	}
	s.Do(c.t, "FLUSHALL")
}

// steady keeps a busy machine from ending a tracking connection, which would cause a scan.
func steady(o *nearcache.Options) { o.RemoteTimeout = Slow }

func TestAScanConcernsOnlyWhatMayHaveChanged(t *testing.T) {
	t.Parallel()
	c, ctx := startClustered(t, redistest.ClusterConfig{Replicas: -1}, steady), t.Context()
	wantWalked := func(after string, do func(), want ...*redistest.Server) {
		t.Helper()
		if got := c.walked(func() { do(); c.wantFresh() }); !slices.Equal(got, want) {
			t.Fatalf("%s: %d primaries got a SCAN; want %d, or others", after, len(got), len(want))
		}
	}
	c.Mirror = open(t, c.Client)
	slot, from := c.SlotOf(t, "{tag}0"), c.OwnerOf(t, "{tag}0")
	to := c.otherThan(from)
	wantWalked("a slot move", func() { Check(t, c.MigrateSlot(ctx, slot, to)) })

	// The first primary keeps a key of a migration that was given up. It appears without a push when that primary takes the slot.
	wantWalked("a slot that changes its keys", func() {
		_, err := c.BeginMigration(ctx, slot, from)
		Check(t, err)
		c.write("{tag}orphan", "v")
		c.wantFresh() // so the mirror has seen the migration, and notices its end
		for _, s := range []*redistest.Server{to, from} {
			s.Do(t, "CLUSTER", "SETSLOT", strconv.Itoa(slot), "STABLE")
		}
		delete(c.held, "{tag}orphan")
		c.wantFresh()
		Check(t, c.StealSlot(ctx, slot, from))
		for key := range c.held {
			if strings.HasPrefix(key, "{tag}") {
				delete(c.held, key)
			}
		}
		c.held["{tag}orphan"] = "v"
	})
	wantWalked("a flush", func() { c.flush(to) }, to)

	to.Do(t, "ACL", "SETUSER", "default", "-cluster", "+cluster|nodes", "+cluster|slots", "+cluster|shards", "+cluster|myid", "+cluster|setslot", "+cluster|info", "+cluster|keyslot")
	wantWalked("a slot move without CLUSTER GETKEYSINSLOT", func() { Check(t, c.MigrateSlot(ctx, slot, to)) }, to)
}

func TestAPrefixWithAHashTagConcernsOnePrimary(t *testing.T) {
	t.Parallel()
	c := startClustered(t, redistest.ClusterConfig{Replicas: -1}, steady)
	c.held = items{}
	owner, pairs := c.OwnerOf(t, "{big}"), []string{"MSET"}
	for _, key := range Numbered("k", 1100) { // too many for one CLUSTER GETKEYSINSLOT
		pairs, c.held[key] = append(pairs, Prefix+"{big}"+key, "v"), "v"
	}
	owner.Do(t, pairs...)
	walked := c.walked(func() { c.Mirror = open(t, c.Client, func(c *config) { c.Prefix = Prefix + "{big}" }) })
	if c.wantFresh(); !slices.Equal(walked, []*redistest.Server{owner}) {
		t.Fatalf("%d primaries got a SCAN", len(walked))
	}

	target := c.otherThan(owner)
	_, err := c.BeginMigration(t.Context(), c.SlotOf(t, "{big}"), target)
	Check(t, err)
	c.Write(t, "{big}imported", "v")
	c.held["imported"] = "v"
	c.wantFresh()

	scans := c.Stats().Scans
	c.otherThan(target).Kill()
	AwaitDown(t, c.Client)
	if c.wantFresh(); c.Stats().Scans != scans {
		t.Errorf("%+v", c.Stats())
	}
}

// A watchedContext tells when a read begins to wait.
type watchedContext struct {
	context.Context
	waits func()
}

func (c watchedContext) Done() <-chan struct{} {
	c.waits()
	return c.Context.Done()
}

// In a resharding some slot is always missing, and sessions fence all the time.
func TestAListingDoesNotWaitForLaterFences(t *testing.T) {
	t.Parallel()
	c := startClustered(t, redistest.ClusterConfig{Replicas: -1}, steady, func(o *nearcache.Options) { o.MaxStaleness = 10 * Slow })
	c.Mirror = open(t, c.Client)
	uncover := func(s *redistest.Server) {
		s.Do(t, "ACL", "SETUSER", "default", "-scan")
		s.Do(t, "FLUSHALL")
		Fence(t, c.Client)
	}
	first := c.OwnerOf(t, "{tag}0")
	uncover(first)
	waiting, waits := context.WithCancel(t.Context())
	defer waits()
	result := make(chan error, 1)
	go func() {
		defer waits()
		_, err := c.Len(watchedContext{t.Context(), waits})
		result <- err
	}()
	<-waiting.Done()
	uncover(c.otherThan(first))
	if len(result) > 0 {
		t.Fatalf("Len has not waited for the fence before it: %v", <-result)
	}
	first.Do(t, "ACL", "SETUSER", "default", "+scan")
	Check(t, <-result)
}

// A meetingConn holds back the first SCAN until those of the other primaries are on their way.
type meetingConn struct {
	net.Conn
	meet func()
}

func (c meetingConn) Write(data []byte) (int, error) {
	if bytes.Contains(data, []byte("\r\nSCAN\r\n")) {
		c.meet()
	}
	return c.Conn.Write(data)
}

func TestPrimariesAreScannedSideBySide(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	arrived := make(map[string]bool)
	met, meet := context.WithCancel(t.Context())
	defer meet()
	c := startClustered(t, redistest.ClusterConfig{Replicas: -1}, func(o *nearcache.Options) {
		o.Redis.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
			conn, err := dialer.DialContext(ctx, "tcp", address)
			if err != nil {
				return nil, err
			}
			return meetingConn{conn, func() {
				mu.Lock()
				if arrived[address] = true; len(arrived) == 3 {
					meet()
				}
				mu.Unlock()
				<-met.Done()
			}}, nil
		}
	}, steady)
	c.Mirror = open(t, c.Client)
	c.wantFresh()
}
