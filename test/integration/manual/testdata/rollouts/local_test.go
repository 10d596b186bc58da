// This file tests "Keeping a cache out of Redis" and "Moving a running cache out of Redis" in
// docs/secrets.md.
package main

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A place says which of a node's two caches are meant.
type place int

const (
	inRedis place = 1 << iota
	local
	both = inRedis | local
)

// A move has the servers and the releases of a fleet whose cache leaves Redis.
type move struct {
	*database
	redis   Redis
	network *broadcast.Network

	before, step1, step2, step4 release
}

func newMove(t *testing.T) *move {
	m := &move{
		database: newDatabase(t),
		redis:    StartMemory(t),
		network:  broadcast.NewNetwork(broadcast.NetworkOptions{}),
	}
	m.before = m.release(inRedis, inRedis)
	m.step1 = m.release(inRedis, both)
	m.step2 = m.release(local, both)
	m.step4 = m.release(local, local)
	return m
}

func (m *move) openLocal() (*nearcache.Client, *broadcast.Bus) {
	bus := must(broadcast.New(broadcast.Options{Transport: m.network.Transport()}))
	client := must(openLocalClient(m.t.Context(), bus))
	m.t.Cleanup(func() { _ = closeLocalClient(client, bus) }) // for the nodes that still run
	return client, bus
}

func (m *move) release(reads, invalidates place) release {
	return func() node {
		mainClient := Open(m.t, OptionsFor(m.redis))
		caches := make(map[place]*nearcache.Cache[Secret])
		var written []*nearcache.Cache[Secret]
		add := func(p place, client *nearcache.Client) {
			caches[p] = must(nearcache.New(client, m.config()))
			written = append(written, caches[p])
		}
		closeLocal := func() error { return nil }
		if invalidates&inRedis != 0 {
			add(inRedis, mainClient)
		}
		if invalidates&local != 0 {
			localClient, bus := m.openLocal()
			add(local, localClient)
			closeLocal = func() error { return closeLocalClient(localClient, bus) }
		}
		return node{
			read:  func() { m.read(caches[reads]) },
			write: func() { m.write(written...) },
			stop: func() {
				Check(m.t, closeLocal())
				CloseNode(m.t, mainClient)
			},
		}
	}
}

func TestMoveOutOfRedis(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		m := newMove(t)
		f := startFleet(m.before)
		f.deploy(m.step1, m.step2)
		if len(storedSecrets(t, m.redis)) == 0 {
			t.Error("Redis holds no secret before step 3")
		}
		emptyPrefix(t, m.redis)
		f.deploy(m.step4)
		m.wantStale(false)
		if left := storedSecrets(t, m.redis); len(left) > 0 {
			t.Errorf("Redis still holds %q", left)
		}
	})
}

func TestMoveWithFewerReleasesServesRevokedSecrets(t *testing.T) {
	for name, releases := range map[string]func(*move) []release{
		"one deployment": func(m *move) []release { return []release{m.step4} },
		"without step 1": func(m *move) []release { return []release{m.step2, m.step4} },
		"without step 2": func(m *move) []release { return []release{m.step1, m.step4} },
	} {
		RunVirtual(t, name, func(t *testing.T) {
			m := newMove(t)
			startFleet(m.before).deploy(releases(m)...)
			m.wantStale(true)
		})
	}
}

func TestRollbackOfTheMove(t *testing.T) {
	for name, skipsStep3 := range map[string]bool{"as advised": false, "control without step 3": true} {
		RunVirtual(t, name, func(t *testing.T) {
			m := newMove(t)
			f := startFleet(m.before)
			f.deploy(m.step1, m.step2)
			if !skipsStep3 {
				emptyPrefix(t, m.redis)
			}
			f.deploy(m.step4)

			writer, bus := m.openLocal()
			m.revoke(quietKey)
			Check(t, must(nearcache.New(writer, m.config())).Invalidate(t.Context(), quietKey))
			Check(t, closeLocalClient(writer, bus))

			f.deploy(m.step2, m.step1, m.before)
			m.wantStale(skipsStep3)
		})
	}
}

// A cancelled write commits after its invalidation, and its node shuts down before the second deletion is due.
func TestOrderOfClosing(t *testing.T) {
	busFirst := func(client *nearcache.Client, bus *broadcast.Bus) error {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = bus.Close(ctx)
		return client.Close(ctx)
	}
	for name, test := range map[string]struct {
		close func(*nearcache.Client, *broadcast.Bus) error
		loses bool
	}{
		"as advised":                 {close: closeLocalClient},
		"control with the bus first": {close: busFirst, loses: true},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			m := newMove(t)
			writer, bus := m.openLocal()
			reader, _ := m.openLocal()
			written := must(nearcache.New(writer, m.config()))
			read := must(nearcache.New(reader, m.config()))
			Acquaint(t)

			cancelled, cancel := context.WithCancel(t.Context())
			cancel()
			_ = written.Invalidate(cancelled, quietKey)
			time.Sleep(tick)
			m.read(read)
			m.revoke(quietKey)
			if err := test.close(writer, bus); (err != nil) != test.loses {
				t.Errorf("Close returns %v", err)
			}
			time.Sleep(2 * maxStaleness)
			m.read(read)
			m.wantStale(test.loses)
		})
	}
}
