package postgres_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
)

// announceMany is one transaction of a bulk write.
func announceMany(prefix string, keys int) string {
	return fmt.Sprintf(`SELECT nearcache.announce(VARIADIC array_agg('%s' || n)) FROM generate_series(1, %d) n`, prefix, keys)
}

func TestSmallTransactionPassesTheChunksOfABackfill(t *testing.T) {
	for name, c := range map[string]struct {
		setUp, change string
		isLate        bool // the relay starts beside the backlog
	}{
		"one statement": {change: `SELECT nearcache.announce('price:0', 'page:0')`},
		"savepoint": {change: `BEGIN; SELECT nearcache.announce('price:0');
			SAVEPOINT a; SELECT nearcache.announce('page:0'); COMMIT`},
		"64 keys":    {change: announceMany("user:", 62) + `; SELECT nearcache.announce('price:0', 'page:0')`},
		"late relay": {change: `SELECT nearcache.announce('price:0', 'page:0')`, isLate: true},
		"outbox without txid": {
			setUp:  `ALTER TABLE nearcache.outbox DROP COLUMN txid`,
			change: `SELECT nearcache.announce('price:0', 'page:0')`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t, 0)
			run(t, s.pool, c.setUp)
			d := s.relay()
			run(t, s.pool, announceMany("user:a", 5000))
			if !c.isLate {
				s.take(d)
			}
			run(t, s.pool, announceMany("user:b", 3000))
			run(t, s.pool, c.change)
			run(t, s.pool, announceMany("user:c", 3000))
			s.take(d)
			s.wantOrder("price:0", "page:0")
		})
	}
}

// There are more small transactions than one batch has room for, and the backlog still gets half of each batch.
func TestSmallTransactionsShareBatchesWithTheBacklog(t *testing.T) {
	const small = 1200
	pool := database(t)
	d := newDriver(t, pool, "user:", "price:")
	run(t, pool, announceMany("price:a", 6000))
	run(t, pool, fmt.Sprintf(`DO $$ BEGIN FOR n IN 1..%d LOOP
		PERFORM nearcache.announce('user:' || n); COMMIT; END LOOP; END $$`, small))
	run(t, pool, announceMany("price:b", 300))
	for range 3 {
		check(t, d.take())
	}
	waiting := value[int](t, pool, `SELECT count(*) FROM nearcache.outbox WHERE key LIKE 'user:%'`)
	if !slices.Contains(d.keys, fmt.Sprint("user:", small)) || !slices.Contains(d.keys, "price:a1500") {
		t.Errorf("three batches have delivered %d keys, and left %d small transactions", len(d.keys), waiting)
	}
}

func TestRelaysDeliverASmallTransactionOnceBesideABacklog(t *testing.T) {
	pool := database(t)
	var relays []*driver
	for range 3 {
		relays = append(relays, newDriver(t, pool, "user:", "price:"))
	}
	deliveries := 0
	round := func() {
		for _, d := range relays {
			_, err := d.store.Take(t.Context(), 100, func(_ context.Context, own, _ []string) []string {
				if slices.Contains(own, "user:1") {
					deliveries++
				}
				return nil
			})
			check(t, err)
		}
	}
	run(t, pool, announceMany("price:", 15_000))
	for range 2 { // each round makes the cursors check for open transactions
		round()
		passBy(t, pool, 300)
	}
	run(t, pool, `SELECT nearcache.announce('user:1')`)
	round()
	if left := value[int](t, pool, `SELECT count(*) FROM nearcache.outbox WHERE key = 'user:1'`); deliveries != 1 || left > 0 {
		t.Errorf("the key was delivered %d times, and has %d rows left", deliveries, left)
	}
}

func TestRelayWithoutSelectDrainsABacklog(t *testing.T) {
	pool := database(t)
	role, asRelay := newRole(t, pool, "relay")
	run(t, pool, `GRANT DELETE ON nearcache.outbox TO `+role)
	d := newDriver(t, asRelay, "user:")
	run(t, pool, announceMany("user:", 4000))
	d.await("user:3000")
}
