package recipes

import (
	"context"

	"github.com/go-nearcache/nearcache"
)

// A MemberID names a user within a tenant.
type MemberID struct {
	Tenant string
	Number int64
}

// A Directory reads users by their number alone, although they are tagged with their tenant. A tag must come from the
// key, so the Directory first looks up the tenant in a second cache.
//
// After a user has moved to another tenant, delete the old and the new key from Members, and the number from Tenants.
type Directory[V any] struct {
	Tenants *nearcache.CacheOf[int64, string]

	// The loader of Members must query by both tenant and number.
	Members *nearcache.TaggedOf[MemberID, V]
}

// User returns the user with a number. InvalidateTag of the user's tenant covers this read too.
func (d Directory[V]) User(ctx context.Context, number int64) (none V, _ error) {
	tenant, err := d.Tenants.Get(ctx, number)
	if err != nil {
		return none, err
	}
	return d.Members.Get(ctx, MemberID{tenant, number})
}
