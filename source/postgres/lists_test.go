package postgres_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/source"
)

// watchOrders is the line of docs/postgres.md#spelling-of-keys.
const watchOrders = `SELECT nearcache.watch('orders', 'order:{id}', 'orders:tag:customer:{customer}')`

func TestTriggerInvalidatesListsOnACluster(t *testing.T) {
	pool := database(t)
	run(t, pool, `CREATE TABLE orders (id bigint PRIMARY KEY, customer bigint); `+watchOrders)
	options := nearcache.Options{Prefixes: []string{"order:", "orders:"}, RemoteTimeout: time.Minute}
	options.Redis.InitAddress = redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1}).Addresses()
	customerOf := func(key string) string {
		customer, _, _ := strings.Cut(key, ":")
		return customer
	}
	config := nearcache.Config[string]{Name: "orders", Prefix: "orders:", TTL: time.Hour, LoadTimeout: time.Minute}
	config.Load = func(ctx context.Context, key string) (ids string, err error) {
		const query = `SELECT coalesce(string_agg(id::text, ' ' ORDER BY id), '') FROM orders WHERE customer::text = $1`
		err = pool.QueryRow(ctx, query, customerOf(key)).Scan(&ids)
		return ids, err
	}
	var nodes []*nearcache.Tagged[string]
	for range 2 {
		client, err := nearcache.Open(t.Context(), options)
		check(t, err)
		t.Cleanup(func() { check(t, client.Close(context.Background())) })
		orders, err := nearcache.NewTagged(client, config, func(key string) []string {
			return []string{"customer:" + customerOf(key)}
		})
		check(t, err)
		nodes = append(nodes, orders)
		relay(t, pool, client, source.Options{})
	}

	for _, step := range []struct{ sql, seven, eight string }{
		{`SELECT 1`, "", ""},
		{`INSERT INTO orders VALUES (1, 7), (2, 7)`, "1 2", ""},
		{`INSERT INTO orders VALUES (3, 7)`, "1 2 3", ""},
		{`UPDATE orders SET customer = 8 WHERE id = 2`, "1 3", "2"},
		{`DELETE FROM orders WHERE id = 1`, "3", "2"},
		{`TRUNCATE orders`, "", ""},
	} {
		run(t, pool, step.sql)
		for _, orders := range nodes {
			for key, want := range map[string]string{"7:1": step.seven, "7:2": step.seven, "8:1": step.eight} {
				eventually(t, fmt.Sprintf("the page %s to be %q after %s", key, want, step.sql), func() bool {
					page, err := orders.Get(t.Context(), key)
					return err == nil && page == want
				})
			}
		}
	}
}
