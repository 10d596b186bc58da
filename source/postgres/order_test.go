package postgres_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	internal "github.com/go-nearcache/nearcache/internal/base/relay"
)

// drain delivers until the outbox is empty.
func (d *driver) drain() {
	d.Helper()
	eventually(d, "an empty outbox", func() bool { check(d, d.take()); return count(d, d.pool, "outbox") == 0 })
}

// A shop has pages whose loader reads prices. It notes the first and the last call that has invalidated each key.
type shop struct {
	*testing.T
	pool        *pgxpool.Pool
	calls       int
	first, last map[string]int
	refused     string // the prefix of the keys that fail, or empty
}

func newShop(t *testing.T, products int) *shop { return shopIn(t, database(t), products) }

func shopIn(t *testing.T, pool *pgxpool.Pool, products int) *shop {
	s := &shop{T: t, pool: pool, first: map[string]int{}, last: map[string]int{}}
	run(t, s.pool, fmt.Sprintf(`CREATE TABLE prices AS SELECT generate_series(1, %d) id;
		SELECT nearcache.watch('prices', 'price:{id}', 'page:{id}')`, products))
	return s
}

func (s *shop) relay() *driver { return newDriver(s.T, s.pool, "page:", "price:", "user:") }

func (s *shop) deliver(_ context.Context, own, foreign []string) (failed []string) {
	s.calls++
	for _, key := range slices.Concat(own, foreign) {
		if s.refused != "" && strings.HasPrefix(key, s.refused) {
			failed = append(failed, key)
			continue
		}
		if s.first[key] == 0 {
			s.first[key] = s.calls
		}
		s.last[key] = s.calls
	}
	return failed
}

func (s *shop) take(d *driver) {
	_, err := d.store.Take(s.Context(), 1000, s.deliver)
	check(s, err)
}

// drain delivers a table's rows, and checks that each page was invalidated after its price.
func (s *shop) drain(d *driver, table string, products int) {
	s.Helper()
	eventually(s, "the deliveries", func() bool { s.take(d); return count(s, s.pool, table) == 0 })
	for id := 1; id <= products; id++ {
		s.wantOrder(fmt.Sprint("price:", id), fmt.Sprint("page:", id))
	}
}

func (s *shop) wantOrder(input, item string) {
	s.Helper()
	if s.first[input] == 0 || s.last[item] <= s.first[input] {
		s.Fatalf("%s was invalidated in call %d, and %s in call %d", input, s.first[input], item, s.last[item])
	}
}

const inExceptionBlock = `DO $$ BEGIN
	BEGIN
		PERFORM nearcache.announce('price:' || n) FROM generate_series(2000, 1, -1) n;
	EXCEPTION WHEN unique_violation THEN
	END;
	PERFORM nearcache.announce('page:1');
END $$`

func TestTransactionKeepsItsOrder(t *testing.T) {
	for name, c := range map[string]struct {
		products int
		change   string
	}{
		"one row":    {1, `UPDATE prices SET id = id`},
		"bulk":       {2000, `UPDATE prices SET id = id`},
		"row by row": {700, `SELECT nearcache.announce('price:' || id, 'page:' || id) FROM prices`},
		"savepoint": {1, `BEGIN; SELECT nearcache.announce('price:' || n) FROM generate_series(2000, 1, -1) n;
			SAVEPOINT a; SELECT nearcache.announce('page:1'); COMMIT`},
		"exception block": {1, inExceptionBlock},
		"far apart": {1, `SELECT setval('nearcache.outbox_id_seq', 5); SELECT nearcache.announce('price:1');
			SELECT setval('nearcache.outbox_id_seq', 100000); SELECT nearcache.announce('page:1')`},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t, c.products)
			run(t, s.pool, c.change)
			s.drain(s.relay(), "outbox", c.products)
			if s.calls > 10 {
				t.Errorf("the delivery took %d round trips", s.calls)
			}
		})
	}
}

func TestLongTransactionKeepsItsOrder(t *testing.T) {
	s := newShop(t, 1)
	d := s.relay()
	long := begin(t, s.pool, `SELECT nearcache.announce('price:1')`)
	passBy(t, s.pool, 1000)
	s.take(d)
	_, err := long.Exec(t.Context(), `SELECT nearcache.announce('page:1')`)
	check(t, err)
	check(t, long.Commit(t.Context()))
	s.drain(d, "outbox", 1)
}

func TestSmallChangePassesABacklog(t *testing.T) {
	for _, products := range []int{1500, 5000} { // a backlog that the relay searches, and a longer one
		s := newShop(t, products)
		d := s.relay()
		run(t, s.pool, `UPDATE prices SET id = id`)
		run(t, s.pool, `SELECT nearcache.announce('price:0', 'page:0')`)
		s.take(d)
		s.wantOrder("price:0", "page:0")
		s.drain(d, "outbox", products)
	}
}

func TestSecondRelayPassesOnlyOtherTransactions(t *testing.T) {
	s := newShop(t, 1000)
	slow, other := s.relay(), s.relay()
	run(t, s.pool, `UPDATE prices SET id = id`)
	_, err := slow.store.Take(t.Context(), 1000, func(ctx context.Context, own, foreign []string) []string {
		run(t, s.pool, `SELECT nearcache.announce('user:1')`)
		for range 3 {
			s.take(other)
		}
		if len(s.first) != 1 {
			t.Errorf("the other relay has delivered %d keys", len(s.first))
		}
		return s.deliver(ctx, own, foreign)
	})
	check(t, err)
	s.drain(other, "outbox", 1000)
}

func TestKeysAfterAFailedOneAreRepeated(t *testing.T) {
	for _, products := range []int{1, 1200} {
		s := newShop(t, products)
		d := s.relay()
		s.refused = "price:"
		run(t, s.pool, `UPDATE prices SET id = id`)
		eventually(t, "all pages", func() bool { s.take(d); return len(s.first) == products })
		s.refused = ""
		s.drain(d, "outbox", products)
	}
}

// Only the second relay can invalidate the prices.
func TestHandoffsKeepTheOrderOfTemplates(t *testing.T) {
	s := newShop(t, 1200)
	own := s.relay()
	claims := []internal.Claim{{Prefix: "page:"}, {Prefix: "price:"}, {Prefix: "price:", Kind: internal.Lag}}
	check(t, own.store.Register(t.Context(), claims))
	run(t, s.pool, `UPDATE prices SET id = id`)
	newDriver(t, s.pool, "user:").drain()
	s.drain(own, "handoffs", 1200)
}

// The relay of the prices also gets the pages, although it does not claim them.
func TestHandoffsIncludeLaterTemplates(t *testing.T) {
	s := newShop(t, 1)
	own := newDriver(t, s.pool, "user:")
	check(t, own.store.Register(t.Context(), []internal.Claim{{Prefix: "price:", Kind: internal.Lag}}))
	run(t, s.pool, `UPDATE prices SET id = id`)
	newDriver(t, s.pool, "page:").drain()
	s.drain(own, "handoffs", 1)
}

// Two relays lease sweeps, and the later lease ends first.
func TestSweepsKeepTheirPlace(t *testing.T) {
	for _, c := range []struct{ change, input, item string }{
		{`TRUNCATE prices`, "price:", "page:"},
		{`TRUNCATE prices; SELECT nearcache.announce('user:1')`, "page:", "user:1"},
		{`SELECT nearcache.announce('user:1'); TRUNCATE prices`, "user:1", "price:"},
		{`BEGIN; SAVEPOINT a; TRUNCATE prices; RELEASE a; SELECT nearcache.announce('user:1'); COMMIT`, "page:", "user:1"},
		{`BEGIN; SELECT nearcache.announce('user:1'); SAVEPOINT a; TRUNCATE prices; COMMIT`, "user:1", "price:"},
		{`BEGIN; SELECT nearcache.announce('user:1'); SAVEPOINT a; SELECT nearcache.announce('user:2'); ROLLBACK TO a;
			TRUNCATE prices; COMMIT`, "user:1", "price:"},
		{`SELECT nearcache.announce_prefix('price:'), nearcache.announce_prefix('page:')`, "price:", "page:"},
		{`SELECT nearcache.announce_prefix('price:'), nearcache.announce('page:1')`, "price:", "page:1"},
		{`BEGIN; SELECT nearcache.announce_template(prefixes[1], patterns[1], false) FROM nearcache.watches; COMMIT;
			TRUNCATE prices`, "price:", "page:"},
	} {
		s := newShop(t, 1)
		relays := []*driver{s.relay(), s.relay()}
		run(t, s.pool, c.change)
		sweep := func(d *driver, meanwhile func()) {
			sweep, err := d.store.TakeSweep(t.Context(), time.Hour)
			check(t, err)
			meanwhile()
			if sweep != nil {
				s.deliver(t.Context(), []string{sweep.Prefix}, nil)
				sweep.Done = true
				check(t, d.store.SaveSweep(t.Context(), sweep, 0))
			}
		}
		eventually(t, c.change, func() bool {
			sweep(relays[0], func() { sweep(relays[1], func() {}) })
			s.take(relays[0])
			return count(t, s.pool, "outbox")+count(t, s.pool, "sweeps") == 0
		})
		s.wantOrder(c.input, c.item)
		run(t, s.pool, `SELECT nearcache.relay_check('')`)
		if left := count(t, s.pool, "sweep_places"); left > 0 {
			t.Errorf("%s has left %d places", c.change, left)
		}
	}
}
