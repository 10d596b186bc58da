package derived_test

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"testing"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/extension"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// newMenus returns values that read the item "a", and 200 absent items with keys of 200 bytes. L1 holds none of those.
func newMenus(t *testing.T, s *site) *pageCache {
	keys := []string{"a"}
	for i := range 200 {
		keys = append(keys, fmt.Sprintf("%0200d", i))
	}
	return newPages(t, s.client, "menus", func(ctx context.Context, _ string) (string, error) {
		items, err := s.items.GetMany(ctx, keys)
		return items["a"], err
	})
}

const menuBytes = 200 * 300 // at least

func TestValuesReferToANestedValue(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t, nil, nil)
		menus, local := newMenus(t, s), extension.NodeOf(s.client).Local
		pages := newPages(t, s.client, "outer", func(ctx context.Context, _ string) (string, error) { return menus.Get(ctx, "main") })
		keep(t, pages, "first", "1")
		before := local.Stats().Bytes
		for _, page := range Numbered("", 100) {
			keep(t, pages, page, "1")
		}
		if each := (local.Stats().Bytes - before) / 100; each > 1000 {
			t.Errorf("a page counts as %d bytes", each)
		}
		if e := pages.Explain("7"); len(e.Inputs) != 201 || !slices.Contains(e.Inputs, Prefix+"a") {
			t.Errorf("Explain lists %d inputs", len(e.Inputs))
		}
		s.write(t, "a", "new")
		deliver()
		for _, page := range Numbered("", 100) {
			if e := pages.Explain(page); e.Kept || e.InvalidatedBy != Prefix+"a" || len(e.Inputs) != 201 {
				t.Fatalf("after the write, page %s is kept: %t, with %d inputs", page, e.Kept, len(e.Inputs))
			}
		}
	})
}

func TestAReplacedNestedValueStillProtectsItsDependents(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t, nil, nil)
		outer := newPages(t, s.client, "outer", joining(s.pages))
		keep(t, outer, "a", "1")
		want(t, s.pages, "a", "1", nearcache.BypassL1)
		keep(t, s.pages, "a", "1")
		wantHit(t, outer, "a", "1")
		s.write(t, "a", "new")
		deliver()
		want(t, outer, "a", "new")
	})
}

// Each page has a menu of its own. Only the pages are read again, so L1 evicts the menus.
func TestAnEvictedNestedValueProtectsItsDependentsAndIsCounted(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const budget, count = 2 << 20, 60
		s := newSite(t, func(o *nearcache.Options) { o.MaxBytes = budget }, nil)
		menus, n := newMenus(t, s), extension.NodeOf(s.client)
		pages := newPages(t, s.client, "outer", joining(menus))
		empty := n.Local.Stats().Bytes
		for page := range count {
			keep(t, pages, strconv.Itoa(page), "1")
			n.Local.Wait()
		}
		orphaned := func(page string) bool { return pages.Explain(page).Kept && menus.Explain(page).Inputs == nil }
		Eventually(t, "the index fits the budget, and L1 counts it", func() bool {
			runtime.GC()
			n.Local.Wait()
			index, counted := int64(n.Inputs.Len())/201*menuBytes, n.Local.Stats().Bytes
			return counted <= budget && index <= counted-empty
		})
		if !slices.ContainsFunc(Numbered("", count), orphaned) {
			t.Error("no page has outlived its menu")
		}
		s.write(t, "a", "new")
		deliver()
		for page := range count {
			if pages.Explain(strconv.Itoa(page)).Kept {
				t.Fatalf("page %d has outlived its input", page)
			}
		}
		Check(t, pages.Close(t.Context()))
		Check(t, menus.Close(t.Context()))
		Eventually(t, "the index is empty, and L1 has its budget back", func() bool {
			runtime.GC()
			n.Local.Wait()
			return n.Inputs.Len() == 0 && n.Local.Stats().Bytes < budget/3
		})
	})
}
