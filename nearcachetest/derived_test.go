package nearcachetest_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

func TestAssertInputs(t *testing.T) {
	options := nearcache.Options{Prefixes: []string{"name:"}}
	for name, open := range map[string]func(*testing.T) *nearcache.Client{
		"with Redis":    func(t *testing.T) *nearcache.Client { return nearcachetest.NewRedis(t).NewClient(t, options) },
		"without Redis": func(t *testing.T) *nearcache.Client { return nearcachetest.NewClient(t, options) },
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				client := open(t)
				names, err := nearcache.New(client, nearcache.Config[string]{Name: "names", Prefix: "name:",
					Load: func(_ context.Context, key string) (string, error) { return strings.ToUpper(key), nil }})
				check(t, err)
				pairs, err := derived.New(client, derived.Config[string, string]{Name: "pairs", Compute: func(ctx context.Context, key string) (string, error) {
					first, _ := names.Get(ctx, "b")
					if key == "wrong context" {
						ctx = t.Context()
					}
					second, err := names.Get(ctx, "a")
					return first + second, err
				}})
				check(t, err)
				nearcachetest.AssertInputs(t, pairs, "right", "name:b", "name:a")
				nearcachetest.AssertInputs(t, pairs, "right", "name:...")
				nearcachetest.EventuallyCoherent(t, time.Second, "right", "BA", pairs)
				report := record(t, func(t testing.TB) { nearcachetest.AssertInputs(t, pairs, "wrong context", "name:a", "name:b") })
				mentions(t, report, "pairs", `want wrong context kept with the inputs ["name:a" "name:b"]`, `inputs: ["name:b"]`)
			})
		})
	}
}
