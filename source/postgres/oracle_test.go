package postgres_test

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	internal "github.com/go-nearcache/nearcache/internal/base/relay"
)

var orderSeeds = flag.Uint64("order-seeds", 1, "how many schedules each variant of TestOrderUnderRandomSchedules runs")

// bulkRows is the size from which a statement's keys take more than one batch.
const bulkRows = 600

// A generated is a transaction of the order oracle. Each statement announces prices, and then their pages.
type generated struct {
	tx         pgx.Tx
	statements []rowRange // that were not rolled back
}

// A rowRange is the rows of the table prices that one statement has inserted.
type rowRange struct{ first, last int }

// An orderOracle interleaves transactions and relays at random, and records the order of the deliveries. A transaction
// can write or commit between any two queries of a relay, and a relay can work during another relay's delivery.
type orderOracle struct {
	*testing.T
	random   *rand.Rand
	handoffs bool // another service's relays take the changes from the outbox

	database atomic.Value // the name to which new connections go
	pool     *pgxpool.Pool

	own, foreign []*driver
	busy         map[*driver]bool
	isWriting    bool

	open, committed []*generated
	rows            int
	budget          int // the rows that are left for statements of more than one row

	calls                 int
	delivered, handedOver history     // by the own relays, and by the foreign ones
	settled               map[int]int // for each call, the last call of its batch
}

// A history has the first and the last call in which each key was delivered.
type history map[string]struct{ first, last int }

func (h history) add(keys []string, call int) {
	for _, key := range keys {
		calls := h[key]
		calls.first, calls.last = cmp.Or(calls.first, call), call
		h[key] = calls
	}
}

// A writeBeforeQuery lets the oracle's transactions go on between the queries of a relay.
type writeBeforeQuery struct{ *orderOracle }

func (w writeBeforeQuery) TraceQueryStart(ctx context.Context, _ *pgx.Conn, q pgx.TraceQueryStartData) context.Context {
	switch {
	case !w.isWriting:
	case strings.Contains(q.SQL, "relay_writers") && w.random.IntN(2) == 0:
		w.finishBulkWrite() // the relay has read the last ID, but not yet the open transactions
	case w.random.IntN(20) == 0:
		w.write()
	}
	return ctx
}

func (writeBeforeQuery) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func newOrderOracle(t *testing.T, seed uint64, handoffs bool) *orderOracle {
	o := &orderOracle{
		T: t, random: rand.New(rand.NewPCG(seed, 0)), handoffs: handoffs,
		busy: map[*driver]bool{}, delivered: history{}, handedOver: history{}, settled: map[int]int{},
	}
	original := newShop(t, 0).pool
	config := original.Config()
	original.Close()
	o.database.Store(config.ConnConfig.Database)
	config.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		c.Database = o.database.Load().(string)
		return nil
	}
	o.pool = o.connect(config)
	t.Cleanup(func() {
		for _, g := range o.open {
			_ = g.tx.Rollback(context.WithoutCancel(t.Context()))
		}
	})
	o.startRelay()
	return o
}

func (o *orderOracle) connect(config *pgxpool.Config) *pgxpool.Pool {
	pool, err := pgxpool.NewWithConfig(o.Context(), config)
	check(o, err)
	o.Cleanup(pool.Close)
	return pool
}

// startRelay adds a relay to each service.
func (o *orderOracle) startRelay() {
	config := o.pool.Config()
	config.ConnConfig.Tracer = writeBeforeQuery{o}
	traced := o.connect(config)
	own := newDriver(o.T, traced, "page:", "price:")
	o.own = append(o.own, own)
	if o.handoffs {
		claims := []internal.Claim{{Prefix: "page:"}, {Prefix: "price:"}, {Prefix: "price:", Kind: internal.Lag}}
		check(o, own.store.Register(o.Context(), claims))
		o.foreign = append(o.foreign, newDriver(o.T, traced, "user:"))
	}
}

// write runs a statement in some transaction, and may then commit that transaction.
func (o *orderOracle) write() {
	const mostOpen = 3
	i := o.random.IntN(min(len(o.open)+1, mostOpen))
	if i == len(o.open) {
		tx, err := o.pool.Begin(o.Context())
		check(o, err)
		o.open = append(o.open, &generated{tx: tx})
	}
	sizes := []int{1, 1, 1, 1, 1, 1, 1, 2, 3, 20, 32, 40, 150, 600, 1100, 2500}
	size := sizes[o.random.IntN(len(sizes))]
	if size > o.budget {
		size = 1
	}
	o.budget -= size
	o.insert(o.open[i], size)
	if size < bulkRows && o.random.IntN(2) == 0 {
		o.commit(i)
	}
}

// finishBulkWrite adds more rows than a poll reads to an open bulk write, if there is one, and commits it.
func (o *orderOracle) finishBulkWrite() {
	isBulk := func(rows rowRange) bool { return rows.last-rows.first+1 >= bulkRows }
	if i := slices.IndexFunc(o.open, func(g *generated) bool { return slices.ContainsFunc(g.statements, isBulk) }); i >= 0 {
		o.insert(o.open[i], 150)
		o.commit(i)
	}
}

// insert runs one statement, sometimes in a savepoint that it may roll back.
func (o *orderOracle) insert(g *generated, size int) {
	rows := rowRange{o.rows + 1, o.rows + size}
	o.rows = rows.last
	statement := fmt.Sprintf(`INSERT INTO prices SELECT generate_series(%d, %d)`, rows.first, rows.last)
	switch o.random.IntN(6) {
	case 0:
		statement = `SAVEPOINT a; ` + statement + `; ROLLBACK TO a`
	case 1, 2:
		statement = `SAVEPOINT a; ` + statement
		fallthrough
	default:
		g.statements = append(g.statements, rows)
	}
	_, err := g.tx.Exec(o.Context(), statement)
	check(o, err)
}

func (o *orderOracle) commit(i int) {
	check(o, o.open[i].tx.Commit(o.Context()))
	o.committed = append(o.committed, o.open[i])
	o.open = slices.Delete(o.open, i, i+1)
}

// take lets a random relay deliver one batch, unless that relay is already delivering.
func (o *orderOracle) take() {
	relays := slices.Concat(o.own, o.foreign)
	d := relays[o.random.IntN(len(relays))]
	if o.busy[d] {
		return
	}
	o.busy[d] = true
	defer delete(o.busy, d)
	limit := 1000
	if o.handoffs && o.isWriting && slices.Contains(o.foreign, d) && o.random.IntN(2) == 0 {
		limit = 1 + o.random.IntN(40) // so that the services often share a statement
	}
	var calls []int
	_, err := d.store.Take(o.Context(), limit, func(_ context.Context, own, foreign []string) []string {
		if o.random.IntN(4) == 0 {
			o.take()
		}
		o.calls++
		calls = append(calls, o.calls)
		o.delivered.add(own, o.calls)
		o.handedOver.add(foreign, o.calls)
		return nil
	})
	check(o, err)
	for _, call := range calls {
		o.settled[call] = o.calls
	}
}

// work runs some batches beside the transactions, and then commits those.
func (o *orderOracle) work(batches int) {
	o.isWriting, o.budget = true, 5000
	if o.handoffs { // each key has up to two handoffs
		o.budget = 1200
	}
	for range batches {
		for range o.random.IntN(4) {
			o.write()
		}
		o.take()
	}
	o.isWriting = false
	for len(o.open) > 0 {
		o.commit(0)
	}
}

func (o *orderOracle) disconnect() {
	for _, d := range slices.Concat(o.own, o.foreign) {
		check(o, d.outbox.Close(o.Context()))
		d.pool.Reset()
	}
	o.pool.Reset()
}

// backUp copies the database. restore moves everybody to the copy, and forgets the commits and deliveries in between.
func (o *orderOracle) backUp() (restore func()) {
	o.disconnect()
	name := o.database.Load().(string)
	run(o, connect(o, server.URL()), `CREATE DATABASE `+name+`_copy TEMPLATE `+name)
	committed, delivered, handedOver := slices.Clone(o.committed), o.delivered, o.handedOver
	o.delivered, o.handedOver = history{}, history{}
	return func() {
		o.database.Store(name + "_copy")
		o.disconnect()
		o.committed, o.delivered, o.handedOver = committed, delivered, handedOver
	}
}

// judge fails unless each page was delivered after its price, and after the prices of the transaction's earlier
// statements. That holds for the relays of all services together. keptOwnOrder adds the rule for the own service.
func (o *orderOracle) judge() {
	keys := 0
	for _, g := range o.committed {
		pricesDone := 0
		for _, rows := range g.statements {
			for id := rows.first; id <= rows.last; id++ {
				price, page := fmt.Sprint("price:", id), fmt.Sprint("page:", id)
				if o.delivered[price].first == 0 || o.delivered[page].first == 0 {
					o.Fatalf("the own service has not got both %s and %s", price, page)
				}
				pricesDone = max(pricesDone, min(o.delivered[price].first, cmp.Or(o.handedOver[price].first, o.calls)))
				if last := max(o.delivered[page].last, o.handedOver[page].last); last <= pricesDone {
					o.Fatalf("%s of the transaction %v was last delivered in call %d, and its prices until call %d",
						page, g.statements, last, pricesDone)
				}
				if !o.keptOwnOrder(price, page) {
					o.Fatalf("the own service got %s in the calls %v, and %s in %v",
						page, o.delivered[page], price, o.delivered[price])
				}
				keys += 2
			}
		}
	}
	if keys != len(o.delivered) {
		o.Errorf("%d keys were committed, and %d were delivered", keys, len(o.delivered))
	}
	o.Logf("%d transactions with %d keys have kept their order", len(o.committed), keys)
}

// keptOwnOrder reports whether the own service has delivered a page after its price. It excuses one documented gap: a
// relay has deleted a page from the outbox, and a sibling completes the price's handoff before that relay settles.
func (o *orderOracle) keptOwnOrder(price, page string) bool {
	priceCall, pageCall := o.delivered[price].first, o.delivered[page].last
	handed := o.handedOver[price].first
	isSplit := handed > 0 && o.handedOver[page].last <= handed
	return priceCall < pageCall || isSplit && o.settled[priceCall] < o.settled[pageCall]
}

func TestOrderOracleExcusesOnlyASiblingThatSettlesFirst(t *testing.T) {
	split, both := history{"price": {1, 1}}, history{"price": {1, 1}, "page": {2, 2}}
	for name, c := range map[string]struct {
		handedOver  history
		pageSettled int
		want        bool
	}{
		"a sibling settles first": {split, 5, true},
		"the same batch":          {split, 4, false},
		"a later batch":           {split, 3, false},
		"both were handed over":   {both, 5, false},
		"no handoff":              {nil, 5, false},
	} {
		o := orderOracle{
			delivered: history{"page": {3, 3}, "price": {4, 4}}, handedOver: c.handedOver,
			settled: map[int]int{3: c.pageSettled, 4: 4},
		}
		if got := o.keptOwnOrder("price", "page"); got != c.want {
			t.Errorf("%s: keptOwnOrder = %v", name, got)
		}
	}
}

func TestOrderUnderRandomSchedules(t *testing.T) {
	for name, handoffs := range map[string]bool{"one service": false, "handoffs": true} {
		for seed := range *orderSeeds {
			t.Run(fmt.Sprint(name, "/", seed), func(t *testing.T) {
				o := newOrderOracle(t, seed, handoffs)
				o.work(10)
				o.startRelay()
				o.work(10)
				restore := o.backUp()
				o.work(5)
				restore()
				o.startRelay()
				o.work(15)
				for count(t, o.pool, "outbox")+count(t, o.pool, "handoffs") > 0 {
					before := o.calls
					eventually(t, "a delivery", func() bool { o.take(); return o.calls > before })
				}
				o.judge()
			})
		}
	}
}
