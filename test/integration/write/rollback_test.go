package write_test

import (
	"context"
	"errors"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// scopedWrites give the item lateKey the value "written", and leave the database alone.
var scopedWrites = map[string]func(context.Context, scopedCache) error{
	"Set": func(ctx context.Context, c scopedCache) error { return c.Set(ctx, lateKey, "written") },
	"SetMany": func(ctx context.Context, c scopedCache) error {
		return c.SetMany(ctx, map[string]string{"8/k": "written", lateKey: "written"})
	},
	"Update": func(ctx context.Context, c scopedCache) error {
		_, err := c.Update(ctx, lateKey, func(string, bool) (string, error) { return "written", nil })
		return err
	},
}

func TestScopeInvalidatesOnlyWrittenCopies(t *testing.T) {
	for ending, c := range map[string]struct {
		commits, noLoader bool
		want              string
	}{
		"a rollback":              {want: "old"},
		"a commit":                {commits: true, want: "old"},
		"a rollback, no loader":   {noLoader: true, want: "written"},
		"a commit, and no loader": {commits: true, noLoader: true, want: "written"},
	} {
		for name, write := range scopedWrites {
			for kind, isTagged := range map[string]bool{"Cache": false, "Tagged": true} {
				RunVirtual(t, ending+"/"+name+"/"+kind, func(t *testing.T) {
					db := new(table)
					config, end := db.config(), db.rollBack
					if c.noLoader {
						config.Load = nil
					}
					if c.commits {
						end = db.commit
					}
					cache := openScoped(t, Open(t, OptionsFor(StartRedis(t))), isTagged, config)
					end(t, func(ctx context.Context) error {
						Check(t, write(ctx, cache))
						Check(t, write(ctx, cache)) // the first write has not made the item a changed one
						wantRow(ctx, t, cache, lateKey, "written")
						return nil
					})
					wantRow(t.Context(), t, cache, lateKey, c.want, nearcache.Fresh())
				})
			}
		}
	}
}

func TestOuterScopeInvalidatesTheCopyOfANestedOne(t *testing.T) {
	for name, write := range scopedWrites {
		RunVirtual(t, name, func(t *testing.T) {
			db := new(table)
			cache := openScoped(t, Open(t, OptionsFor(StartRedis(t))), false, db.config())
			db.rollBack(t, func(ctx context.Context) error {
				Check(t, inScope(ctx, func(ctx context.Context) error { return write(ctx, cache) }))
				return cache.Set(t.Context(), lateKey, "another request's uncommitted row")
			})
			wantRow(t.Context(), t, cache, lateKey, "old", nearcache.Fresh())
		})
	}
}

func TestScopeLeavesTheItemOfARefusedWrite(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db := new(table)
		cache := openScoped(t, Open(t, OptionsFor(StartRedis(t))), false, db.config())
		Check(t, cache.Set(t.Context(), lateKey, "earlier"))
		db.rollBack(t, func(ctx context.Context) error {
			Mentions(t, cache.Set(ctx, lateKey, "written", nearcache.TTL(0)), "TTL")
			return nil
		})
		wantRow(t.Context(), t, cache, lateKey, "earlier", nearcache.Fresh())
	})
}

// The row has grown beyond MaxValueBytes, and the program only logs the error of its write.
func TestRefusedValueInvalidatesOnlyACopy(t *testing.T) {
	for want, load := range map[string]func(context.Context, string) (string, error){"row": Always("row"), "old": nil} {
		for name, write := range scopedWrites {
			for kind, isTagged := range map[string]bool{"Cache": false, "Tagged": true} {
				RunVirtual(t, want+"/"+name+"/"+kind, func(t *testing.T) {
					config := stringConfig{Load: load, MaxValueBytes: len(`"old"`)}
					cache := openScoped(t, Open(t, OptionsFor(StartRedis(t))), isTagged, config)
					Check(t, cache.Set(t.Context(), lateKey, "old"))
					if err := write(t.Context(), cache); !errors.Is(err, nearcache.ErrInvalidValue) {
						t.Errorf("the write returned %v", err)
					}
					wantRow(t.Context(), t, cache, lateKey, want)
				})
			}
		}
	}
}
