package write_test

import (
	"context"
	"errors"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestFailedScopeUndoesSet(t *testing.T) {
	set := func(ctx context.Context, c scopedCache) error { return c.Set(ctx, lateKey, "new") }
	for name, c := range map[string]struct {
		write             func(context.Context, scopedCache) error
		commits, noLoader bool
		want              string
	}{
		"Set": {write: set, want: "old"},
		"SetMany": {want: "old", write: func(ctx context.Context, c scopedCache) error {
			return c.SetMany(ctx, map[string]string{"8/k": "new", lateKey: "new"})
		}},
		"a nested scope that has succeeded": {want: "old", write: func(ctx context.Context, c scopedCache) error {
			return inScope(ctx, func(ctx context.Context) error { return set(ctx, c) })
		}},
		"a commit":  {write: set, commits: true, want: "new"},
		"no loader": {write: set, noLoader: true, want: "new"},
		"a refused Set": {want: "earlier", write: func(ctx context.Context, c scopedCache) error {
			if c.Set(ctx, lateKey, "\xff") == nil {
				return errors.New("Set has accepted invalid UTF-8")
			}
			return nil
		}},
		"Update": {want: "earlier!", write: func(ctx context.Context, c scopedCache) error {
			_, err := c.Update(ctx, lateKey, func(count string, _ bool) (string, error) { return count + "!", nil })
			return err
		}},
	} {
		for kind, isTagged := range map[string]bool{"Cache": false, "Tagged": true} {
			RunVirtual(t, name+"/"+kind, func(t *testing.T) {
				db := new(table)
				config, end := db.config(), db.rollBack
				if c.noLoader {
					config.Load = nil
				}
				if c.commits {
					end = db.commit
				}
				cache := openScoped(t, Open(t, OptionsFor(StartRedis(t))), isTagged, config)
				Check(t, cache.Set(t.Context(), lateKey, "earlier"))
				end(t, func(ctx context.Context) error { return c.write(ctx, cache) })
				wantRow(t.Context(), t, cache, lateKey, c.want, nearcache.Fresh())
			})
		}
	}
}
