package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"github.com/go-nearcache/nearcache"
)

// openIndex makes an index that finds each product by its name, which is its ID in digits.
func (b *callBench) openIndex() error {
	products, err := nearcache.New(b.client, nearcache.ConfigOf[int, product]{
		Prefix: "calls:named:", TTL: time.Hour,
		Load: func(_ context.Context, id int) (product, error) {
			p := sampleProduct(id)
			p.Name = strconv.Itoa(id)
			return p, nil
		},
	})
	if err != nil {
		return err
	}
	b.byName, err = nearcache.NewIndex(b.client, products, nearcache.IndexConfig[string, int, product]{
		Prefix: "calls:by-name:",
		Find: func(_ context.Context, name string) (int, string, error) {
			id, err := strconv.Atoi(name)
			return id, name, err
		},
		Keys: func(p product) []string { return []string{p.Name} },
	})
	return err
}

// hitsByName reads the same products in each call, so all but the first turn are hits. The peer caches each name's ID.
func (b *callBench) hitsByName() comparedCall {
	names := make([]string, 100)
	for i := range names {
		names[i] = strconv.Itoa(1_000_000 + i)
	}
	loadID := func(_ context.Context, keys ...string) ([]string, error) { return []string{"id:" + keys[0]}, nil }
	loadProduct := func(context.Context, ...string) ([]string, error) {
		data, err := json.Marshal(sampleProduct(0))
		return []string{string(data)}, err
	}
	return comparedCall{
		name: "Index.GetMany of 100 hits", limit: 0.3, calls: 2000, // enough for several garbage collections
		near: func(ctx context.Context, _ []string) error {
			found, err := b.byName.GetMany(ctx, names)
			if err == nil && len(found) != len(names) {
				return fmt.Errorf("found %d of %d items", len(found), len(names))
			}
			return err
		},
		peer: func(ctx context.Context, _ []string) error {
			ids, err := b.aside.getMany(ctx, under(asidePrefix+"name:", names), loadID)
			if err != nil {
				return err
			}
			texts, err := b.aside.getMany(ctx, under(asidePrefix, ids), loadProduct)
			if err != nil {
				return err
			}
			return decodeProducts(names, texts)
		},
	}
}
