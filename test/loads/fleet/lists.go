package fleet

import (
	"context"
	"strconv"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/test/loads/service"
)

// lists is the library's side of a service with tagged lists. The tag of a list is its first key.
type lists struct {
	client *nearcache.Client
	pages  *nearcache.Tagged[string]
	tags   func(key string) []string
}

func newLists(s service.Service, client *nearcache.Client, config nearcache.Config[string]) (Cache, error) {
	tags := func(name string) []string {
		key, _ := strconv.Atoi(name)
		return names(s.List(key)[:1])
	}
	pages, err := nearcache.NewTagged(client, config, tags)
	return lists{client, pages, tags}, err
}

func (l lists) Get(ctx context.Context, key string) (string, error) { return l.pages.Get(ctx, key) }

func (l lists) GetMany(ctx context.Context, keys []string) (map[string]string, error) {
	return l.pages.GetMany(ctx, keys)
}

func (l lists) SetMany(ctx context.Context, items map[string]string) error {
	return l.pages.SetMany(ctx, items)
}

func (l lists) Delete(ctx context.Context, key string) error {
	return l.pages.InvalidateTag(ctx, l.tags(key)...)
}

func (l lists) Close() { closeClient(l.client) }
