package postgres_test

import (
	"context"
	"testing"

	internal "github.com/go-nearcache/nearcache/internal/base/relay"
)

var (
	plainShop  = []internal.Claim{{Prefix: "page:"}, {Prefix: "price:"}}
	taggedShop = []internal.Claim{{Prefix: "page:"}, {Prefix: "price:"}, {Prefix: "price:", Kind: internal.Tagged}}
	plainCarts = []internal.Claim{{Prefix: "cart:"}}
)

func (s *shop) relayWith(claims []internal.Claim) *driver {
	d := newDriver(s.T, s.pool)
	d.store = d.outbox.Routing()
	check(s, d.store.Register(s.Context(), claims))
	return d
}

// handOver lets another service's relay take the first rows of the outbox.
func (s *shop) handOver(other *driver, rows int) {
	eventually(s, "the handoffs", func() bool {
		batch, err := other.store.Take(s.Context(), min(rows, 1000),
			func(context.Context, []string, []string) []string { return nil })
		check(s, err)
		rows -= batch.Delivered
		return rows == 0
	})
}

// drainBoth is drain for the outbox, and then for the handoffs.
func (s *shop) drainBoth(d *driver, products int) {
	s.Helper()
	s.drain(d, "outbox", 0)
	s.drain(d, "handoffs", products)
}

// Another service's relay hands the prices over, and the shop's relay finds the pages in the outbox.
func TestStatementThatTwoServicesShareKeepsItsOrder(t *testing.T) {
	for name, c := range map[string]struct {
		products   int
		own, other []internal.Claim
		meanwhile  string
	}{
		"one batch":          {products: 1, own: taggedShop, other: plainCarts},
		"several batches":    {products: 1200, own: taggedShop, other: plainCarts},
		"shared prefixes":    {products: 1, own: taggedShop, other: plainShop},
		"other has no Redis": {products: 1, own: plainShop, other: []internal.Claim{{Prefix: "cart:", Kind: internal.Bus}}},
		"other has stopped": {products: 1, own: taggedShop, other: plainCarts,
			meanwhile: `UPDATE nearcache.claims SET renewed = now() - interval '10 minutes' WHERE prefix = 'cart:'`},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t, c.products)
			own, other := s.relayWith(c.own), s.relayWith(c.other)
			run(t, s.pool, `UPDATE prices SET id = id`)
			s.handOver(other, c.products)
			run(t, s.pool, c.meanwhile)
			s.drainBoth(own, c.products)
		})
	}
}

func TestKeysAfterAFailedHandoffAreRepeated(t *testing.T) {
	s := newShop(t, 1)
	own, other := s.relayWith(taggedShop), s.relayWith(plainCarts)
	run(t, s.pool, `UPDATE prices SET id = id`)
	s.handOver(other, 1)
	s.refused = "price:"
	s.drain(own, "outbox", 0)
	s.take(own)
	s.refused = ""
	s.drain(own, "handoffs", 1)
}

func TestHandoffsCauseNoNeedlessRepeats(t *testing.T) {
	for name, c := range map[string]struct {
		own        []internal.Claim
		handedOver int // of the first statement's two keys
	}{
		"of another statement":  {taggedShop, 2},
		"of a key without tags": {plainShop, 1},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t, 1)
			own, other := s.relayWith(c.own), s.relayWith(plainCarts)
			handoffs := func() int { return value[int](t, s.pool, `SELECT nearcache.last_id('handoffs')`) }
			run(t, s.pool, `UPDATE prices SET id = id`)
			s.handOver(other, c.handedOver)
			before := handoffs()
			run(t, s.pool, `INSERT INTO prices VALUES (2)`)
			s.drainBoth(own, 0)
			if repeats := handoffs() - before; repeats > 0 {
				t.Errorf("the relay has repeated %d keys", repeats)
			}
		})
	}
}
