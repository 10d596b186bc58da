package services

import (
	"context"
	"maps"
	"strings"

	"github.com/go-nearcache/nearcache"
)

// detach sets DetachedRefresh, and makes the loaders take the tenant from the key.
func detach[V any](config *nearcache.Config[V]) {
	config.DetachedRefresh = true
	if load := config.Load; load != nil {
		config.Load = func(ctx context.Context, key string) (V, error) {
			return load(context.WithValue(ctx, tenantKey{}, tenantInKey(key)), key)
		}
	}
	if loadMany := config.LoadMany; loadMany != nil {
		config.LoadMany = func(ctx context.Context, keys []string) (map[string]V, error) {
			byTenant := make(map[string][]string)
			for _, key := range keys {
				tenant := tenantInKey(key)
				byTenant[tenant] = append(byTenant[tenant], key)
			}
			all := make(map[string]V)
			for tenant, keys := range byTenant {
				items, err := loadMany(context.WithValue(ctx, tenantKey{}, tenant), keys)
				if err != nil {
					return nil, err
				}
				maps.Copy(all, items)
			}
			return all, nil
		}
	}
}

func tenantInKey(key string) string {
	tenant, _, _ := strings.Cut(key, "/")
	return tenant
}
