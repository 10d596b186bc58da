package outage_test

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

var errSourceDown = errors.New("the source is down")

// A busFleet makes clients on one network, with caches of one source.
type busFleet struct {
	t       *testing.T
	network *broadcast.Network
	source  *Source
	down    atomic.Bool
	loads   atomic.Int64
}

const busItems = 20 // under the keys "0", "1" and so on

func newBusFleet(t *testing.T, options broadcast.NetworkOptions) *busFleet {
	items := make(map[string]string)
	for i := range busItems {
		items[strconv.Itoa(i)] = "old"
	}
	return &busFleet{t: t, network: broadcast.NewNetwork(options), source: NewSource(items)}
}

func (f *busFleet) bus() (*broadcast.Bus, *tapped) {
	transport := &tapped{Transport: f.network.Transport()}
	bus, err := broadcast.New(broadcast.Options{Transport: transport})
	Check(f.t, err)
	f.t.Cleanup(func() { Check(f.t, bus.Close(context.Background())) })
	return bus, transport
}

func (f *busFleet) config() nearcache.Config[string] {
	return nearcache.Config[string]{
		Name: "test", Prefix: Prefix, Codec: nearcache.String(), FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
		Load: func(ctx context.Context, key string) (string, error) {
			if f.loads.Add(1); f.down.Load() {
				return "", errSourceDown
			}
			return f.source.Load(ctx, key)
		},
	}
}

// node opens a client with a bus of its own.
func (f *busFleet) node(options nearcache.Options) (*nearcache.Client, *nearcache.Cache[string], *tapped) {
	bus, transport := f.bus()
	options.Bus = bus
	client := Open(f.t, options)
	return client, NewCache(f.t, client, f.config()), transport
}

// loadsForAll reads all items, and returns how many were loaded.
func (f *busFleet) loadsForAll(cache *nearcache.Cache[string]) int64 {
	before := f.loads.Load()
	for i := range busItems {
		Get(f.t, cache, strconv.Itoa(i))
		synctest.Wait()
	}
	return f.loads.Load() - before
}

// report makes the transport report a gap, and waits until the client has handled it.
func (t *tapped) report(gap broadcast.Gap) {
	t.receiver.Gap(gap)
	synctest.Wait()
}

var linkDown = broadcast.Gap{Reason: broadcast.Reconnect, Open: true}

func servingStale() nearcache.Options {
	return nearcache.Options{OnDisconnect: nearcache.ServeStale, StaleLimit: time.Hour}
}

func TestCatchingUpKeepsL1(t *testing.T) {
	for name, options := range map[string]nearcache.Options{"BypassLocal": {}, "ServeStale": servingStale()} {
		RunVirtual(t, name, func(t *testing.T) {
			f := newBusFleet(t, broadcast.NetworkOptions{})
			_, writer, _ := f.node(nearcache.Options{})
			client, reader, link := f.node(options)
			Acquaint(t)
			f.loadsForAll(reader)
			link.report(linkDown)
			f.source.Set("7", "new")
			Check(t, writer.Invalidate(t.Context(), "7"))
			link.report(broadcast.Gap{Reason: broadcast.Resumed})
			if loads, resumed := f.loadsForAll(reader), client.Stats().Losses.Resumed; loads != 1 || resumed != 1 {
				t.Errorf("one item changed: %d loads, and Losses.Resumed is %d", loads, resumed)
			}
			Want(t, reader, "7", "new")

			// Catching up confirms no bound: a further message may be on its way.
			f.source.Set("8", "new")
			if got, err := reader.Get(t.Context(), "8", nearcache.MaxStaleness(time.Second)); got != "new" {
				t.Errorf("a read with a bound: %q, %v", got, err)
			}

			link.report(linkDown)
			Check(t, client.Flush(t.Context()))
			link.report(broadcast.Gap{Reason: broadcast.Resumed})
			if loads := f.loadsForAll(reader); loads != busItems {
				t.Errorf("%d loads after a flush during the outage, want %d", loads, busItems)
			}
		})
	}
}

func TestWithoutRedisServeStaleEndsAtItsLimit(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newBusFleet(t, broadcast.NetworkOptions{})
		_, cache, link := f.node(nearcache.Options{OnDisconnect: nearcache.ServeStale, StaleLimit: 10 * time.Second})
		f.loadsForAll(cache)
		for _, outage := range []time.Duration{9 * time.Second, 9 * time.Second, 11 * time.Second} {
			link.report(linkDown)
			time.Sleep(outage)
			before := f.loads.Load()
			Want(t, cache, "0", "old")
			if loaded := f.loads.Load() > before; loaded != (outage > 10*time.Second) {
				t.Errorf("after %v the read called the loader: %t", outage, loaded)
			}
			link.report(broadcast.Gap{Reason: broadcast.Resumed})
		}
		time.Sleep(nearcache.DefaultMaxStaleness) // a load of the outage is reused for that long
		if loads := f.loadsForAll(cache); loads != 1 {
			t.Errorf("%d loads after catching up, want only the item that was read past the limit", loads)
		}
	})
}

func TestCatchingUpKeepsADegradedL1(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f, server := newBusFleet(t, broadcast.NetworkOptions{}), StartMemory(t)
		server.Server.Disable("CLIENT TRACKING")
		options := OptionsAt(server.Addr())
		Degrading(&options, 10*time.Minute)
		client, cache, link := f.node(options)
		for _, reason := range []broadcast.Reason{broadcast.Resumed, broadcast.Reconnect} {
			Eventually(t, "L1 holds the item", func() bool { return Get(t, cache, "0") == "old" && InLocal(cache, "0") })
			link.report(linkDown)
			AwaitMode(t, client, nearcache.ModeTTL)
			link.report(broadcast.Gap{Reason: reason})
			AwaitMode(t, client, nearcache.ModeBroadcast)
			if kept := InLocal(cache, "0"); kept != (reason == broadcast.Resumed) {
				t.Errorf("after the gap %v, L1 holds the item: %t", reason, kept)
			}
		}
	})
}

// A lost message may have deleted an item or invalidated a tag, whatever the reason of the gap.
func TestEveryRealGapReachesFailSafeAndTags(t *testing.T) {
	for reason := broadcast.Reconnect; reason <= broadcast.Resumed; reason++ {
		RunVirtual(t, reason.String(), func(t *testing.T) {
			f := newBusFleet(t, broadcast.NetworkOptions{})
			client, plain, link := f.node(nearcache.Options{})
			config := f.config()
			config.Name, config.Prefix, config.FailSafe = "tagged", "tagged:", nearcache.FailSafe{}
			tagged, err := nearcache.NewTagged(client, config, func(string) []string { return []string{"tag"} })
			Check(t, err)
			read := func() []error {
				_, plainErr := plain.Get(t.Context(), "0")
				_, taggedErr := tagged.Get(t.Context(), "0")
				return []error{plainErr, taggedErr}
			}
			for _, afterOutage := range []bool{false, true} {
				f.down.Store(false)
				Check(t, errors.Join(read()...))
				f.down.Store(true)
				if afterOutage {
					link.report(linkDown)
					Want(t, plain, "0", "old") // fail-safe answers
				}
				link.report(broadcast.Gap{Reason: reason})
				for i, err := range read() {
					if errors.Is(err, errSourceDown) == (reason == broadcast.Resumed) {
						t.Errorf("cache %d, after an outage: %t: the error is %v", i, afterOutage, err)
					}
				}
			}
		})
	}
}

func TestNewcomerKeepsL1(t *testing.T) {
	for name, options := range map[string]broadcast.NetworkOptions{"ordered": {}, "unordered": {Unordered: true}} {
		RunVirtual(t, name, func(t *testing.T) {
			f := newBusFleet(t, options)
			_, writer, _ := f.node(nearcache.Options{})
			for range 3 {
				f.node(nearcache.Options{})
			}
			Acquaint(t)
			_, newcomer, _ := f.node(nearcache.Options{})
			f.loadsForAll(newcomer)
			Check(t, writer.Invalidate(t.Context(), "7")) // one first contact is a message, and the others are heartbeats
			time.Sleep(20 * time.Second)
			if loads := f.loadsForAll(newcomer); loads != 1 {
				t.Errorf("one item changed, and %d were loaded again", loads)
			}
		})
	}
}

func TestClientsThatShareABusHearEachOther(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newBusFleet(t, broadcast.NetworkOptions{})
		bus, _ := f.bus()
		first, second := Open(t, nearcache.Options{Bus: bus}), Open(t, nearcache.Options{Bus: bus})
		writer, reader := NewCache(t, first, f.config()), NewCache(t, second, f.config())
		f.loadsForAll(reader)
		f.source.Delete("0")
		Check(t, writer.Delete(t.Context(), "0"))
		f.down.Store(true)
		if got, err := reader.Get(t.Context(), "0"); !errors.Is(err, errSourceDown) {
			t.Errorf("the other client reads a deleted item: %q, %v", got, err)
		}
		Want(t, reader, "1", "old")

		f.down.Store(false)
		f.source.Set("0", "new")
		Check(t, first.SetBypass(t.Context(), "", nearcache.BypassL1))
		late := NewCache(t, Open(t, nearcache.Options{Bus: bus}), f.config())
		synctest.Wait()
		for _, cache := range []*nearcache.Cache[string]{reader, late} {
			if f.loadsForAll(cache); f.loadsForAll(cache) != busItems {
				t.Error("a bypass has not reached another client")
			}
		}
		Check(t, second.Close(t.Context()))
		Check(t, writer.Delete(t.Context(), "1"))
	})
}

func TestClosingTheBusEndsL1(t *testing.T) {
	for name, options := range map[string]nearcache.Options{"BypassLocal": {}, "ServeStale": servingStale()} {
		RunVirtual(t, name, func(t *testing.T) {
			f := newBusFleet(t, broadcast.NetworkOptions{})
			options.Bus, _ = f.bus()
			client := Open(t, options)
			cache := NewCache(t, client, f.config())
			Want(t, cache, "0", "old")
			Check(t, options.Bus.Close(t.Context()))
			for _, value := range []string{"new", "newer"} {
				f.source.Set("0", value)
				Want(t, cache, "0", value)
			}
			Mentions(t, errors.New(client.Health().Reason), "broadcast: closed")
		})
	}
}

// The loader's answer to a fresh read outdates the entry in L1, also if L1 does not store that answer.
func TestWithoutRedisReadsDoNotGoBackAfterAFreshOne(t *testing.T) {
	for _, newer := range []string{"absent", "unkept"} {
		for name, option := range map[string]nearcache.ReadOption{"Fresh": nearcache.Fresh(), "BypassL1": nearcache.BypassL1} {
			RunVirtual(t, newer+" "+name, func(t *testing.T) {
				f := newBusFleet(t, broadcast.NetworkOptions{})
				bus, _ := f.bus()
				config := f.config()
				config.Entry = func(_, value string) nearcache.EntryOptions {
					return nearcache.EntryOptions{NoStore: value == "unkept"}
				}
				cache := NewCache(t, Open(t, nearcache.Options{Bus: bus}), config)
				Want(t, cache, "0", "old")
				if f.source.Set("0", newer); newer == "absent" {
					f.source.Delete("0")
				}
				for _, options := range [][]nearcache.ReadOption{{option}, nil} {
					if got, err := cache.Get(t.Context(), "0", options...); got != newer && !errors.Is(err, nearcache.ErrNotFound) {
						t.Errorf("a read with %d options: %q, %v", len(options), got, err)
					}
				}
			})
		}
	}
}

// Each node asks for the bypasses after a reconnect. An answer to each question would send every node the square of the fleet's size.
func TestBypassAnswersAfterABrokerRestartAreLinear(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newBoundedFleet(nil)
		nodes := make([]fleetNode, 20)
		for i := range nodes {
			nodes[i] = f.open(t)
		}
		Check(t, nodes[0].SetBypass(t.Context(), "", nearcache.BypassL1))
		time.Sleep(Bound)
		before := nodes[0].bus.Stats().Published
		for _, node := range nodes {
			node.link.receiver.Gap(broadcast.Gap{Reason: broadcast.Reconnect, Open: true})
			node.link.receiver.Gap(broadcast.Gap{Reason: broadcast.Reconnect})
			time.Sleep(time.Millisecond)
		}
		time.Sleep(time.Second)
		if sent := nodes[0].bus.Stats().Published - before; sent != 3 {
			t.Errorf("a node sent %d messages, want its question, an answer to the first node, and one to all later nodes", sent)
		}
	})
}

// A broker without replay has lost a message of each node, so each node sees a gap for every other one.
func TestBypassQuestionsAfterLostMessagesAreLinear(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newBoundedFleet(nil)
		nodes := make([]fleetNode, 20)
		for i := range nodes {
			nodes[i] = f.open(t)
		}
		synctest.Wait() // a heartbeat is due now: during the loss, it would cause a question that is lost too
		f.network.SetFaults(broadcast.Faults{Loss: 1})
		for _, node := range nodes {
			Check(t, node.Invalidate(t.Context(), Prefix+"k"))
		}
		Check(t, nodes[1].SetBypass(t.Context(), "", nearcache.BypassL1))
		f.network.SetFaults(broadcast.Faults{})
		before := nodes[0].bus.Stats().Published
		time.Sleep(3 * time.Second)
		if sent := nodes[0].bus.Stats().Published - before; sent > 5 {
			t.Errorf("a node sent %d messages, want at most two questions and three answers", sent)
		}
		cache := StringCache(t, nodes[0].Client, f.source.Load)
		Want(t, cache, "k", "old")
		Want(t, cache, "k", "old")
		if f.source.Loads.Load() != 2 {
			t.Error("the node has not learned the bypass that it had missed")
		}
	})
}

// A slow node reads the questions of a reconnect over seconds. More answers would slow the other nodes down, which would then answer more too.
func TestALaggingNodeAnswersItsBacklogOnce(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newBoundedFleet(nil)
		nodes := make([]fleetNode, 20)
		for i := range nodes {
			nodes[i] = f.open(t)
		}
		slow := nodes[0]
		Check(t, slow.SetBypass(t.Context(), "", nearcache.BypassL1))
		time.Sleep(Bound)
		before := slow.bus.Stats().Published
		slow.link.lag()
		for _, node := range nodes[1:] {
			node.link.receiver.Gap(linkDown)
			node.link.receiver.Gap(broadcast.Gap{Reason: broadcast.Reconnect})
			time.Sleep(time.Millisecond)
		}
		slow.link.trickle(100 * time.Millisecond)
		time.Sleep(time.Second)
		if sent := slow.bus.Stats().Published - before; sent != 1 {
			t.Errorf("the node sent %d answers, want 1", sent)
		}
		AwaitReady(t, slow.Client)
	})
}
