package main

import (
	"context"

	"github.com/redis/rueidis"
)

// A bareShop is the shop on the bare protocol: see bareFleet. It runs no cold start.
type bareShop struct {
	redis      rueidis.Client
	userCache  *bareCache[shopUser]
	orderCache *bareCache[[]shopOrder]
}

func openBareShop(_ context.Context, s *shop) (shopNode, error) {
	option := s.redis()
	option.DisableCache = true
	client, err := rueidis.NewClient(option)
	if err != nil {
		return nil, err
	}
	loadPage := func(ctx context.Context, pages []string) (map[string][]shopOrder, error) {
		orders, err := s.db.orders(ctx, pages[0]) // no request has a batch of pages
		return map[string][]shopOrder{pages[0]: orders}, err
	}
	return &bareShop{
		redis:      client,
		userCache:  s.bareUsers.join(client, userPrefix, s.db.users),
		orderCache: s.bareOrders.join(client, ordersPrefix, loadPage),
	}, nil
}

func (b *bareShop) user(ctx context.Context, id string) (shopUser, error) {
	return b.userCache.get(ctx, id)
}

func (b *bareShop) users(ctx context.Context, ids []string) (map[string]shopUser, error) {
	return b.userCache.getMany(ctx, ids)
}

func (b *bareShop) orders(ctx context.Context, page string) ([]shopOrder, error) {
	return b.orderCache.get(ctx, page)
}

func (b *bareShop) userChanged(ctx context.Context, id string) error {
	return b.userCache.delete(ctx, id)
}

func (b *bareShop) ordersChanged(ctx context.Context, customer string) error {
	pages := make([]string, pagesPerUser)
	for page := range pages {
		pages[page] = pageKey(customer, page)
	}
	return b.orderCache.delete(ctx, pages...)
}

func (b *bareShop) close() { b.redis.Close() }
