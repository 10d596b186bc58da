// This file tests "After a migration" in docs/removing.md.
package main

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// A migration has a node whose greetings are built from its users, and a job that empties those caches.
type migration struct {
	t         *testing.T
	ids       []string
	greetings *nearcache.Cache[string]
	job       *nearcache.Client
	route     *memory.Route // of the job
}

// newMigration returns after the commit, when all cached items are old.
func newMigration(t *testing.T, common string, items int) *migration {
	redis := StartMemory(t)
	options := OptionsFor(redis)
	options.Prefixes = []string{common + "user:", common + "greeting:"}
	reader := Open(t, options)
	var name atomic.Value
	name.Store("old")
	users := NewCache(t, reader, nearcache.Config[string]{
		Name: "users", Prefix: common + "user:",
		Load: func(context.Context, string) (string, error) { return name.Load().(string), nil },
	})
	m := &migration{t: t, ids: Numbered("", items), route: redis.Server.NewRoute()}
	m.greetings = NewCache(t, reader, nearcache.Config[string]{
		Name: "greetings", Prefix: common + "greeting:",
		Load: func(ctx context.Context, id string) (string, error) { return users.Get(ctx, id) },
	})
	m.route.SetLatency(10 * time.Millisecond) // so that readers run between the job's commands
	options.Redis.DialCtxFn = m.route.Option().DialCtxFn
	m.job = Open(t, options)
	m.countOld()
	name.Store("new")
	return m
}

func (m *migration) countOld() (old int) {
	for _, id := range m.ids {
		greeting, err := m.greetings.Get(m.t.Context(), id)
		if err != nil {
			m.t.Error(err)
		}
		if greeting != "new" {
			old++
		}
	}
	return old
}

// empty takes steps 2 and 3.
func (m *migration) empty(prefix string) {
	if err := m.job.InvalidatePrefix(m.t.Context(), prefix); !errors.Is(err, nearcache.ErrPending) {
		Check(m.t, err)
	}
	Check(m.t, m.job.WaitPending(m.t.Context()))
}

// wantOld runs the job's steps under traffic, and checks whether any greeting stays old.
func (m *migration) wantOld(want bool, steps func()) {
	m.t.Helper()
	traffic, stop := context.WithCancel(m.t.Context())
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		for traffic.Err() == nil {
			m.countOld()
			time.Sleep(15 * time.Millisecond)
		}
	}()
	steps()
	stop()
	<-stopped
	time.Sleep(maxStaleness)
	old := m.countOld()
	m.t.Logf("%d of %d greetings stay old", old, len(m.ids))
	if got := old > 0; got != want {
		m.t.Errorf("a greeting stays old: %v, want %v", got, want)
	}
}

func TestOrderAfterAMigration(t *testing.T) {
	const many = 600 // deleting the keys of both caches takes several commands
	for name, test := range map[string]struct {
		items    int
		prefixes []string
		staysOld bool
	}{
		"the input first":                {items: many, prefixes: []string{"shop:user:", "shop:greeting:"}},
		"control with the input last":    {items: 50, prefixes: []string{"shop:greeting:", "shop:user:"}, staysOld: true},
		"control with the common prefix": {items: many, prefixes: []string{"shop:"}, staysOld: true},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			m := newMigration(t, "shop:", test.items)
			m.wantOld(test.staysOld, func() {
				for _, prefix := range test.prefixes {
					m.empty(prefix)
				}
			})
		})
	}
}

func TestMigrationDuringAnOutage(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		m := newMigration(t, "", 50)
		client = m.job
		m.route.Refuse(memory.All)
		m.route.Cut(memory.All)
		m.wantOld(false, func() {
			Check(t, emptyUsers(t.Context()))
			m.route.Refuse(memory.None)
			Check(t, client.WaitPending(t.Context()))
			m.empty("greeting:")
		})
	})
}
