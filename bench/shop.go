package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"
)

// The shop is the service of docs/guide.md: it has users, and pages of each user's orders. scripts/bench-against copies
// the files shop*.go into older commits, so they may use only what those commits have.
const (
	shopUsers    = 1000
	pagesPerUser = 2
	batchSize    = 20
	batchShare   = 0.1 // of the requests
	listShare    = 0.1 // of the requests

	requestTimeout = time.Second
	contextValues  = 8

	userPrefix   = "user:"
	ordersPrefix = "orders:"
)

// A shopUser is about 2 KB of JSON, as is a page of orders.
type shopUser struct {
	ID        string      `json:"id"`
	Name      string      `json:"name"`
	Email     string      `json:"email"`
	Roles     []string    `json:"roles"`
	CreatedAt time.Time   `json:"created_at"`
	DeletedAt *time.Time  `json:"deleted_at"`
	Recent    []shopOrder `json:"recent"`
}

type shopOrder struct {
	Number   int       `json:"number"`
	Customer string    `json:"customer"`
	Article  string    `json:"article"`
	Address  string    `json:"address"`
	Cents    int64     `json:"cents"`
	PlacedAt time.Time `json:"placed_at"`
	Coupon   *string   `json:"coupon"`
}

var shopOpened = time.Date(2024, time.March, 4, 10, 0, 0, 0, time.UTC)

func newShopUser(id string) shopUser {
	return shopUser{
		ID: id, Name: "Ada Lovelace", Email: "ada@example.com", Roles: []string{"customer", "reviewer"},
		CreatedAt: shopOpened, Recent: newShopOrders(id, 10),
	}
}

func newShopPage(page string) []shopOrder { return newShopOrders(customerOf(page), 11) }

func newShopOrders(customer string, n int) []shopOrder {
	orders := make([]shopOrder, n)
	for i := range orders {
		orders[i] = shopOrder{
			Number: 100_000 + i, Customer: customer, Article: "Desk lamp with a brass arm",
			Address: "12 St James's Square, London SW1Y", Cents: 4995, PlacedAt: shopOpened,
		}
	}
	return orders
}

// A shopDatabase takes queryTime for each query, however many rows it returns.
type shopDatabase struct {
	newUser func(id string) shopUser
	queries atomic.Int64
}

func (db *shopDatabase) query() {
	db.queries.Add(1)
	time.Sleep(queryTime)
}

func (db *shopDatabase) user(_ context.Context, id string) (shopUser, error) {
	db.query()
	return db.newUser(id), nil
}

func (db *shopDatabase) users(_ context.Context, ids []string) (map[string]shopUser, error) {
	db.query()
	users := make(map[string]shopUser, len(ids))
	for _, id := range ids {
		users[id] = db.newUser(id)
	}
	return users, nil
}

func (db *shopDatabase) orders(_ context.Context, page string) ([]shopOrder, error) {
	db.query()
	return newShopPage(page), nil
}

// pageKey returns a key such as "7:2" for page 2 of customer 7.
func pageKey(customer string, page int) string { return customer + ":" + strconv.Itoa(page) }

func customerOf(page string) string {
	customer, _, _ := strings.Cut(page, ":")
	return customer
}

// A shopNode is the cache of one of the shop's processes.
type shopNode interface {
	user(ctx context.Context, id string) (shopUser, error)
	users(ctx context.Context, ids []string) (map[string]shopUser, error)
	orders(ctx context.Context, page string) ([]shopOrder, error)
	userChanged(ctx context.Context, id string) error
	ordersChanged(ctx context.Context, customer string) error
	close()
}

// A shopRequest is about a batch or a page if it has one, and otherwise about one user.
type shopRequest struct {
	id    string
	batch []string // distinct users; the first is id
	page  string   // of the orders of id
}

// drawShopRequests returns the same n requests on every call. batches and lists are the shares of those kinds.
func drawShopRequests(n int, batches, lists float64) []shopRequest {
	random := rand.New(rand.NewPCG(1, 2))
	zipf, ids := rand.NewZipf(random, zipfExponent, 1, shopUsers-1), shopIDs()
	requests := make([]shopRequest, n)
	for i := range requests {
		r := &requests[i]
		r.id = ids[zipf.Uint64()]
		switch kind := random.Float64(); {
		case kind < batches:
			r.batch = append(make([]string, 0, batchSize), r.id)
			for len(r.batch) < batchSize {
				if id := ids[zipf.Uint64()]; !slices.Contains(r.batch, id) {
					r.batch = append(r.batch, id)
				}
			}
		case kind < batches+lists:
			r.page = pageKey(r.id, random.IntN(pagesPerUser))
		}
	}
	return requests
}

func shopIDs() []string {
	ids := make([]string, shopUsers)
	for i := range ids {
		ids[i] = strconv.Itoa(i)
	}
	return ids
}

// read reads what the request is about, and checks that the answer belongs to it.
func (r *shopRequest) read(ctx context.Context, node shopNode) error {
	switch {
	case r.batch != nil:
		users, err := node.users(ctx, r.batch)
		return r.check(len(users) == len(r.batch) && users[r.id].ID == r.id, err)
	case r.page != "":
		orders, err := node.orders(ctx, r.page)
		return r.check(len(orders) > 0 && orders[0].Customer == r.id, err)
	}
	user, err := node.user(ctx, r.id)
	return r.check(user.ID == r.id, err)
}

func (r *shopRequest) check(right bool, err error) error {
	if err == nil && !right {
		return fmt.Errorf("the request %+v has got a wrong answer", *r)
	}
	return err
}

// write invalidates the list or the user that the request is about.
func (r *shopRequest) write(ctx context.Context, node shopNode) error {
	if r.page != "" {
		return node.ordersChanged(ctx, r.id)
	}
	return node.userChanged(ctx, r.id)
}

// afterMiddleware returns a context as a handler gets it, with values and a sampled span.
func afterMiddleware() context.Context { return handlerContext(trace.FlagsSampled) }

// handlerContext returns a context with values, and with a span that has these flags.
func handlerContext(flags trace.TraceFlags) context.Context {
	type key int
	span := trace.SpanContextConfig{TraceID: trace.TraceID{1}, SpanID: trace.SpanID{1}, TraceFlags: flags}
	ctx := trace.ContextWithSpanContext(context.Background(), trace.NewSpanContext(span))
	for i := range contextValues {
		ctx = context.WithValue(ctx, key(i), fmt.Sprint("value ", i))
	}
	return ctx
}
