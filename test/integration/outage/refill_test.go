package outage_test

import (
	"errors"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A node cannot know what it has missed, so it rereads its items even if nothing was written.
func TestLossOnAQuietServer(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := StartNetwork(t, nil)
		time.Sleep(time.Minute)
		n.Relink(t)
		Eventually(t, "the refill", func() bool { return n.Client.Stats().Losses.Refilled == 1 })
		if losses := n.Client.Stats().Losses; losses != (nearcache.LossStats{Lost: 1, Refilled: 1}) || !InLocal(n.Cache, "k") {
			t.Errorf("L1 lacks the item, or has kept it: %+v", losses)
		}
		n.Write(t, "new")
		Fence(t, n.Client)
		Want(t, n.Cache, "k", "new")
	})
}

// INFO costs Redis many times as much as a heartbeat.
func TestIdleNodeSeldomSendsInfo(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		Open(t, OptionsFor(server))
		time.Sleep(time.Minute)
		infos, roles := Calls(t, server, "info"), Calls(t, server, "role")
		time.Sleep(time.Minute)
		if infos, roles = Calls(t, server, "info")-infos, Calls(t, server, "role")-roles; infos >= roles/10 {
			t.Errorf("%d INFO commands beside %d heartbeats", infos, roles)
		}
	})
}

// What L1 had is read again in few round trips, before anybody asks for it, and whatever its type.
func TestRefill(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		proxy := StartProxy(t, server)
		client := Open(t, OptionsFor(proxy))
		type point struct{ X, Y int }
		cache := NewCache(t, client, nearcache.Config[*point]{})
		const items = 500
		keys := Numbered("", items)
		SetAll(t, server, Numbered(Prefix, items), func(i int) string { return fmt.Sprintf(`{"Y": %d, "X": 1}`, i) })
		Fence(t, client)
		for _, key := range keys {
			Get(t, cache, key)
		}
		if held := client.Stats().Local.Items; held != items {
			t.Fatalf("L1 holds %d items", held)
		}
		asked := Calls(t, server, "mget")
		duringALoss := func(command ...string) {
			proxy.RefuseLinks(true)
			AwaitDown(t, client)
			server.Do(t, command...)
			proxy.RefuseLinks(false)
		}
		duringALoss("SET", Prefix+"0", `{"Y": -1}`)
		Eventually(t, "all are read again", func() bool { return client.Stats().Losses.Refilled == items })
		if got := Calls(t, server, "mget") - asked; got > items/100 {
			t.Errorf("%d round trips", got)
		}
		hits := StatsOf(client).LocalHits
		for i, key := range keys {
			if i == 0 {
				i = -1
			}
			if value := Get(t, cache, key, nearcache.Fresh()); value.Y != i {
				t.Fatalf("%s: %+v", key, value)
			}
		}
		if got := StatsOf(client).LocalHits - hits; got != items {
			t.Errorf("L1 answers %d of %d", got, items)
		}
		if got, want := client.Stats().Losses, (nearcache.LossStats{Lost: items, Refilled: items}); got != want {
			t.Errorf("%+v, want %+v", got, want)
		}

		// The eviction of a deleted key also ends the tokens of the few keys in its stripe, which depends on the hash seed.
		const others, neighbors = items - 1, 5
		duringALoss("DEL", Prefix+"1")
		Eventually(t, "the others are read again", func() bool {
			return client.Stats().Losses.Refilled >= items+others-neighbors
		})
		time.Sleep(time.Second)
		if s := client.Stats(); s.Local.Items > others || s.Losses.Refilled > items+others {
			t.Errorf("L1 holds %d items after %+v, although Redis has only %d", s.Local.Items, s.Losses, others)
		}
		if _, err := cache.Get(t.Context(), "1"); !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("the deleted key: %v", err)
		}
	})
}

// What happens between the answer and what the node does with it wins.
func TestRefillAgainst(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(t *testing.T, n *Network){
		"a push": func(t *testing.T, n *Network) {
			n.Write(t, "new")
			Fence(t, n.Client)
		},
		"a reader who knows more than the link": func(t *testing.T, n *Network) {
			n.Proxy.Hold(LinkReplies)
			t.Cleanup(func() { n.Proxy.Release(LinkReplies) })
			n.Write(t, "new")
			Want(t, n.Cache, "k", "new")
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server, stop := StartRedis(t), NewCheckpoint(t)
			n := &Network{Server: server, Proxy: StartProxy(t, server)}
			n.Client = Open(t, OptionsFor(n.Proxy))
			t.Cleanup(stop.Release) // before the client is closed
			n.Cache = NewCache(t, n.Client, stopping(stop))
			n.Write(t, "old")
			Warm(t, n.Cache, "k", "old")
			n.Proxy.RefuseLinks(true)
			AwaitDown(t, n.Client)
			server.Do(t, "SET", Prefix+"other", "v")
			stop.Arm()
			n.Proxy.RefuseLinks(false)
			Receive(t, "the item is read again", stop.Reached)
			event(t, n)
			stop.Release()
			Eventually(t, "the pass is over", func() bool { return n.Client.Stats().Losses.Lost == 1 && n.Client.Stats().Local.Items <= 1 })
			for range 100 {
				Want(t, n.Cache, "k", "new")
			}
		})
	}
}

// A codec that ends its goroutine costs what was not read again, and nothing else.
func TestCodecEndsRefill(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	n := &Network{Server: server, Proxy: StartProxy(t, server)}
	n.Client = Open(t, OptionsFor(n.Proxy))
	ends, ended := false, make(chan struct{})
	n.Cache = NewCache(t, n.Client, nearcache.Config[string]{Codec: nearcache.Codec[string]{
		Encode: func(value string) ([]byte, error) { return []byte(value), nil },
		Decode: func(data []byte) (string, error) {
			if ends {
				ends = false
				close(ended)
				runtime.Goexit()
			}
			return string(data), nil
		},
	}})
	n.Write(t, "v")
	Warm(t, n.Cache, "k", "v")
	n.Proxy.RefuseLinks(true)
	AwaitDown(t, n.Client)
	server.Do(t, "SET", Prefix+"k", "new") // the refill would not decode an unchanged value
	ends = true
	n.Proxy.RefuseLinks(false)
	Receive(t, "the codec has ended the pass", ended)
	n.Recover(t, "new")
}
