package main

import (
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// Each call must show a value that another reader has overwritten, even if only the slice is shared.
func TestOverwritingReadersNoticeASkippedCopy(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*nearcache.Config[*item])
		intact bool
	}{
		"default":         {func(*nearcache.Config[*item]) {}, true},
		"Clone":           {func(c *nearcache.Config[*item]) { c.Clone = cloneItem }, true},
		"a shared value":  {func(c *nearcache.Config[*item]) { c.ShareValues = true }, false},
		"a shallow Clone": {func(c *nearcache.Config[*item]) { c.Clone = func(i *item) *item { return new(*i) } }, false},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			node, config := nodeConfig{Overwrites: true}, nearcache.Config[*item]{TTL: longLife}
			node.configure(&config, plain)
			test.change(&config)
			options := nearcache.Options{Redis: nearcachetest.NewRedis(t).Option(), Logger: slog.New(slog.DiscardHandler)}
			client, err := nearcache.Open(t.Context(), options) // a client of nearcachetest would itself fail the test
			testutil.Check(t, err)
			defer func() { testutil.Check(t, client.Close(t.Context())) }()
			typed, err := nearcache.New(client, config)
			testutil.Check(t, err)
			items, ctx := node.asRead(typed), t.Context()
			for key, read := range map[string]func() *item{
				"Get":     func() *item { value, _ := items.Get(ctx, "Get"); return value },
				"GetItem": func() *item { got, _ := items.GetItem(ctx, "GetItem"); return got.Value },
				"GetMany": func() *item { values, _ := items.GetMany(ctx, []string{"GetMany"}); return values["GetMany"] },
			} {
				testutil.Check(t, items.Set(ctx, key, &item{Key: 3, Version: 7}))
				synctest.Wait() // the write's invalidation has arrived, so L1 keeps the next read
				read()
				read()
				if got := read(); got == nil || (got.Key == 3) != test.intact {
					t.Errorf("%s: %s returns %+v", name, key, got)
				}
			}
		})
	}
}
