package recipes

import (
	"context"

	"gorm.io/gorm"
	"gorm.io/plugin/dbresolver"

	"github.com/go-nearcache/nearcache"
)

// LoaderDB makes GORM's dbresolver obey NeedsPrimary. Call it with the loader's context, and use the result for all of
// that loader's queries. The cache needs Config.SourceLag, or every load reads the primary.
//
//	err := LoaderDB(ctx, db).Take(&user, "id = ?", id).Error
func LoaderDB(ctx context.Context, db *gorm.DB) *gorm.DB {
	if nearcache.NeedsPrimary(ctx) {
		db = db.Clauses(dbresolver.Write)
	}
	return db.WithContext(ctx) // comes last, so that one query's conditions do not reach the next
}
