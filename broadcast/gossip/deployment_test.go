package gossip_test

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/miekg/dns"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/gossip"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// What happens to fleets as people deploy them: seeds are replaced, networks are cut, addresses are wrong or get new owners.

func seeds(list ...string) func(*gossip.Options) {
	return func(o *gossip.Options) { o.Seeds = list }
}

func at(bind string, list ...string) func(*gossip.Options) {
	return func(o *gossip.Options) { o.Bind, o.Seeds = bind, list }
}

// TestSeedRestarts: the node that is everybody's seed is replaced, and finds the others, which do not find each other by it any more.
func TestSeedRestarts(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(testing.TB, *member, *broadcast.Bus){
		"leaves": func(t testing.TB, _ *member, bus *broadcast.Bus) {
			if err := bus.Close(t.Context()); err != nil {
				t.Error(err)
			}
		},
		"crashes": func(t testing.TB, m *member, _ *broadcast.Bus) { m.crash(t) },
	} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T, h *harness) {
				const seed = "127.0.0.1:7946"
				first := h.start(t, at(seed, seed))
				bus := newBus(t, first)
				b, c := newBus(t, h.start(t, seeds(seed))), newBus(t, h.start(t, seeds(seed)))
				rb, _ := listen(t, b)
				rc, _ := listen(t, c)
				publish(t, bus, "from the first")
				rb.AwaitPayload(t, patience, "from the first")
				rc.AwaitPayload(t, patience, "from the first")

				end(t, first, bus)
				again := newBus(t, h.start(t, at(seed, seed)))
				ra, _ := listen(t, again)
				publish(t, again, "from the second")
				rb.AwaitPayload(t, patience, "from the second")
				rc.AwaitPayload(t, patience, "from the second")
				publish(t, b, "to the second")
				ra.AwaitPayload(t, patience, "to the second")
			})
		})
	}
}

// TestWrongAdvertisedAddress: a node that others cannot reach says so, and what to do about it, instead of sending to nobody.
func TestWrongAdvertisedAddress(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		a := h.start(t, nil)
		newBus(t, a)
		wrong := h.start(t, func(o *gossip.Options) { o.Advertise = "127.0.0.1:7946" })
		bus := newBus(t, wrong)
		r, subscription := listen(t, bus)
		r.Await(t, patience, "an open gap, since nobody reaches the node", func() bool { return !subscription.Live() })
		err := wrong.Send(t.Context(), broadcast.Frame{Topic: "topic"})
		if err == nil || !strings.Contains(err.Error(), "Options.Advertise") || !strings.Contains(err.Error(), wrong.Addr()) {
			t.Errorf("sending gave %v; want an error with the address that is advertised, and the option", err)
		}
	})
}

// TestPacketsBlocked: a firewall lets connections pass and drops packets. Messages go over connections.
func TestPacketsBlocked(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		h.packetless.Store(true)
		a, b := newBus(t, h.start(t, nil)), newBus(t, h.start(t, nil))
		r, _ := listen(t, b)
		publish(t, a, "first")
		r.AwaitPayload(t, patience, "first") // by now packets are known to get lost
		for _, payload := range []string{"second", "third"} {
			began := time.Now()
			publish(t, a, payload)
			r.AwaitPayload(t, patience, payload)
			if took := time.Since(began); took >= 2*time.Second {
				t.Errorf("the %s message took %v: it waited for lost packets", payload, took)
			}
		}
	})
}

// TestAddressGoesToAnotherFleet: a seed dies, and another service is given its address. The two fleets stay apart.
func TestAddressGoesToAnotherFleet(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		const seedA, seedC = "127.0.0.1:7946", "127.0.0.1:7947"
		b, a := h.start(t, at(seedA, seedA)), h.start(t, seeds(seedA))
		newBus(t, a)
		newBus(t, b)
		awaitMembers(t, a, 2)
		c, d := h.start(t, at(seedC, seedC)), h.start(t, seeds(seedC))
		busC := newBus(t, c)
		newBus(t, d)
		r, _ := listen(t, busC)
		b.crash(t)
		busE := newBus(t, h.start(t, at(seedA, seedC)))
		awaitMembers(t, c, 3)

		testutil.Eventually(t, "the first fleet to find another at its seed", func() bool {
			err := a.Health().Seeds[seedA]
			return err != nil && strings.Contains(err.Error(), "another fleet")
		})
		publish(t, busE, "among the second fleet")
		r.AwaitPayload(t, patience, "among the second fleet")
		testutil.Eventually(t, "the first fleet to know that its member is gone", func() bool { return len(a.Members()) == 1 && a.Health().Err == nil })
		if members := c.Members(); len(members) != 3 {
			t.Errorf("the second fleet has the members %v", members)
		}
		for _, gap := range r.Gaps() {
			if gap.MustFlush() && gap.Reason != broadcast.NewOrigin {
				t.Errorf("the second fleet was told of %v", gap)
			}
		}
	})
}

// TestSplit: each side of a divided network reports it. The smaller one sends nothing, since others may go on without it.
func TestSplit(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		var members []*member
		for range 5 {
			members = append(members, h.start(t, nil))
		}
		large, small := newBus(t, members[0]), newBus(t, members[4])
		for _, m := range members[1:4] {
			newBus(t, m)
		}
		awaitMembers(t, members[0], 5)
		awaitMembers(t, members[4], 5)
		rl, live := listen(t, large)
		rs, cut := listen(t, small)
		publish(t, large, "before")
		rs.AwaitPayload(t, patience, "before")

		heal := h.divide(true, members[3], members[4])
		defer heal()
		rs.Await(t, patience, "an open gap on the smaller side", func() bool { return !cut.Live() })
		rl.Await(t, patience, "a gap on the larger side", func() bool {
			return slices.ContainsFunc(rl.Gaps(), func(g broadcast.Gap) bool { return g.Reason == broadcast.OriginLost })
		})
		rl.Await(t, patience, "the larger side to go on", live.Live)
		if health := members[4].Health(); health.Members >= 3 || health.Expected != 5 || health.Err == nil {
			t.Errorf("the smaller side says %+v", health)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		if err := small.Publish(ctx, broadcast.Message{Topic: "topic"}); !errors.Is(err, broadcast.ErrUndelivered) {
			t.Errorf("the smaller side published, with the error %v; want ErrUndelivered", err)
		}
		publish(t, large, "meanwhile")

		heal()
		rs.Await(t, patience, "the smaller side to be live", cut.Live)
		publish(t, small, "after")
		rl.AwaitPayload(t, patience, "after")
	})
}

// TestSeedThatDoesNotAnswer counts as a member that should be there, unless Options say how many are enough.
func TestSeedThatDoesNotAnswer(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		a := h.start(t, nil)
		busA := newBus(t, a)
		heal := h.divide(true, a)
		defer heal()
		b := h.start(t, seeds(a.Addr()))
		alone := h.start(t, func(o *gossip.Options) { o.Seeds, o.MinMembers = []string{a.Addr()}, 1 })
		busB := newBus(t, b)
		newBus(t, alone)
		if err := alone.Send(t.Context(), broadcast.Frame{Topic: "topic"}); err != nil {
			t.Errorf("with MinMembers 1 a node that is alone gave %v", err)
		}
		testutil.Eventually(t, "the node to miss its seed", func() bool { return b.Health().Err != nil })
		if err := b.Health().Err; !strings.Contains(err.Error(), a.Addr()) {
			t.Errorf("the error %v does not say who is missing", err)
		}
		r, subscription := listen(t, busB)
		heal()
		r.Await(t, patience, "the subscription to be live", subscription.Live)
		publish(t, busA, "hello")
		r.AwaitPayload(t, patience, "hello")
	})
}

// TestNameLeadsElsewhere: a service's name is looked up again and again, so a node finds members that were not there at its start.
func TestNameLeadsElsewhere(t *testing.T) {
	t.Parallel()
	var answer atomic.Value
	answer.Store("")
	configuration := nameServer(t, &answer)
	h := newHarness(nil)
	port := func(address string) string { _, p, _ := net.SplitHostPort(address); return p }
	a := h.start(t, nil)
	busA := newBus(t, a)
	b := h.start(t, func(o *gossip.Options) {
		configure := o.Configure
		o.Seeds = []string{"fleet.test.:" + port(a.Addr())}
		o.Configure = func(c *memberlist.Config) { configure(c); c.DNSConfigPath = configuration }
	})
	r, _ := listen(t, newBus(t, b))
	if failures := b.Health().Seeds; len(failures) != 1 {
		t.Errorf("of a name without addresses Health says %v", failures)
	}
	answer.Store("127.0.0.1")
	awaitMembers(t, b, 2)
	publish(t, busA, "hello")
	r.AwaitPayload(t, patience, "hello")
}

// nameServer answers every question with one address, or none, and returns a configuration that leads to it.
func nameServer(t *testing.T, address *atomic.Value) (path string) {
	t.Helper()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	started, ended := make(chan struct{}), make(chan error, 1)
	server := &dns.Server{PacketConn: conn, NotifyStartedFunc: func() { close(started) }, Handler: dns.HandlerFunc(
		func(w dns.ResponseWriter, question *dns.Msg) {
			m := new(dns.Msg).SetReply(question)
			q := question.Question[0]
			if ip := net.ParseIP(address.Load().(string)); ip == nil {
				m.Rcode = dns.RcodeNameError
			} else if q.Qtype == dns.TypeA {
				m.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: ip}}
			}
			_ = w.WriteMsg(m)
		})}
	go func() { ended <- server.ActivateAndServe() }()
	<-started
	t.Cleanup(func() {
		if err := errors.Join(server.Shutdown(), <-ended); err != nil {
			t.Error(err)
		}
	})
	path = filepath.Join(t.TempDir(), "resolv.conf")
	if err := os.WriteFile(path, []byte("nameserver "+conn.LocalAddr().String()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
