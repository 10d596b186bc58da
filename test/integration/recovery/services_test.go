//go:build full

package recovery_test

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/mirror"
)

// A service is a program under steady traffic.
type service struct {
	rate     int // requests a second
	deadline time.Duration
	serve    func(ctx context.Context, request int) error
	cpu      *core // nil if the CPU is never scarce

	// The meter keeps writing the time to clockKey, and reads it back through the service.
	clockKey  string
	readClock func(ctx context.Context, read int) (string, error)

	changeInBulk func()
}

func openNode(t *testing.T, r *redis, cpu *core) *nearcache.Client {
	return Open(t, nearcache.Options{
		Redis: r.option(cpu), Prefixes: []string{"item:", "flag:", "revoked:"}, Logger: slog.New(slog.DiscardHandler),
	})
}

func openMirror(t *testing.T, node *nearcache.Client, name string, config mirror.Config[string]) *mirror.Mirror[string] {
	config.Name, config.Prefix, config.Codec = name, name+":", nearcache.String()
	m, err := mirror.New(t.Context(), node, config)
	Check(t, err)
	return m
}

func openFlags(t *testing.T, node *nearcache.Client) *mirror.Mirror[string] {
	return openMirror(t, node, "flag", mirror.Config[string]{StaleLimit: time.Hour})
}

// setAll is another program's write of some keys.
func setAll(t *testing.T, client rueidis.Client, ttl time.Duration, keys ...string) {
	var commands rueidis.Commands
	for _, key := range keys {
		commands = append(commands, client.B().Set().Key(key).Value("1").Px(ttl).Build())
	}
	for _, result := range client.DoMulti(t.Context(), commands...) {
		Check(t, result.Error())
	}
}

// openSite returns one node that renders pages. Each page shows the menu, a flag and an item of its own. Without a
// cache, the traffic would need more than twice the node's CPU. The bulk change is an edit of the menu.
func openSite(t *testing.T, r *redis, _ int) service {
	const pageCount, renderTime = 150, 32 * time.Millisecond
	r.nodes = 1
	editor, cpu, ids := r.client(false), newCore(), Numbered("", pageCount)
	setAll(t, editor, time.Hour, "flag:banner", "item:menu")
	node := openNode(t, r, cpu)
	flags := openFlags(t, node)
	items, err := nearcache.New(node, nearcache.Config[string]{
		Name: "items", Prefix: "item:", Codec: nearcache.String(), TTL: time.Hour, Load: FromSource,
	})
	Check(t, err)
	pages, err := derived.New(node, derived.Config[string, string]{
		Name: "pages", MaxConcurrentComputations: 8,
		Compute: func(ctx context.Context, id string) (string, error) {
			if id == "clock" {
				return items.Get(ctx, id)
			}
			found, itemsErr := items.GetMany(ctx, []string{"menu", id})
			banner, flagErr := flags.Get(ctx, "banner")
			return found["menu"] + banner + found[id], errors.Join(itemsErr, flagErr, cpu.run(ctx, renderTime))
		},
	})
	Check(t, err)
	_, err = items.GetMany(t.Context(), ids)
	Check(t, err)
	Fence(t, node)
	for _, id := range ids {
		_, err := pages.Get(t.Context(), id)
		Check(t, err)
	}
	r.otherKeys = 300_000
	return service{
		rate: pageCount / 2, deadline: 10 * time.Second, cpu: cpu,
		serve: func(ctx context.Context, request int) error {
			if err := cpu.run(ctx, renderTime/30); err != nil {
				return err
			}
			_, err := pages.Get(ctx, ids[request%pageCount])
			return err
		},
		clockKey:     "item:clock",
		readClock:    func(ctx context.Context, _ int) (string, error) { return pages.Get(ctx, "clock") },
		changeInBulk: func() { setAll(t, editor, time.Hour, "item:menu") },
	}
}

// openDenylist returns a fleet whose nodes each mirror revoked tokens and flags. The bulk change revokes more tokens
// than fit the mirror, for a few seconds.
func openDenylist(t *testing.T, r *redis, nodes int) service {
	r.nodes = nodes
	admin := r.client(false)
	setAll(t, admin, time.Hour, "flag:banner", "revoked:stolen")
	var revoked, flags []*mirror.Mirror[string]
	for range r.nodes {
		node := openNode(t, r, nil)
		revoked = append(revoked, openMirror(t, node, "revoked", mirror.Config[string]{MaxBytes: 5000}))
		flags = append(flags, openFlags(t, node))
	}
	r.otherKeys = 150_000
	return service{
		rate: 60, deadline: time.Second,
		serve: func(ctx context.Context, request int) error {
			node := request % r.nodes
			if _, err := revoked[node].Get(ctx, strconv.Itoa(request)); !errors.Is(err, nearcache.ErrNotFound) {
				return errors.Join(errors.New("a valid token was refused"), err)
			}
			_, err := flags[node].Get(ctx, "banner")
			return err
		},
		clockKey:     "revoked:clock",
		readClock:    func(ctx context.Context, read int) (string, error) { return revoked[read%r.nodes].Get(ctx, "clock") },
		changeInBulk: func() { setAll(t, admin, 3*time.Second, Numbered("revoked:bulk", 50)...) },
	}
}
