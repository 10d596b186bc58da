package nearcachetest

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/mirror"
)

// EventuallyMirrored polls each mirror until all hold exactly the wanted items in the same round. It ends the test if
// that takes longer than within. Values are compared with reflect.DeepEqual.
//
// A mirror needs Redis, so make its client with [Redis.NewClient]. It is also a [Reader] for the other assertions.
func EventuallyMirrored[V any](t testing.TB, within time.Duration, want map[string]V, nodes ...*mirror.Mirror[V]) {
	t.Helper()
	if want == nil {
		want = map[string]V{}
	}
	EventuallyCoherent(t, within, "*", want, lists.Map(nodes, func(m *mirror.Mirror[V]) Reader[map[string]V] {
		return ReaderFunc[map[string]V](func(ctx context.Context, _ string) (map[string]V, error) {
			held := make(map[string]V)
			for item, err := range m.All(ctx) {
				if err != nil {
					return nil, err
				}
				held[item.Key] = item.Value
			}
			return held, nil
		})
	})...)
}

var _ Reader[string] = (*mirror.Mirror[string])(nil)
