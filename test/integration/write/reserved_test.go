package write_test

import (
	"errors"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func errorOf[V any](_ V, err error) error { return err }

// No key, tag or prefix can be taken for one of the library's own keys.
func TestReservedBytesAreRefused(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const key = "a\x00nearcache\x00gone"
		server, ctx := StartMemory(t), t.Context()
		client := Open(t, OptionsFor(server))
		cache := StringCache(t, client, Always("loaded"))
		tagged, err := nearcache.NewTagged(client, nearcache.Config[string]{Name: "tagged", Prefix: Prefix + "tagged:", TTL: nearcache.DefaultTTL}, func(string) []string { return nil })
		Check(t, err)
		for call, err := range map[string]error{
			"Get":               errorOf(cache.Get(ctx, key)),
			"GetMany":           errorOf(cache.GetMany(ctx, []string{key})),
			"Set":               cache.Set(ctx, key, "v"),
			"Delete":            cache.Delete(ctx, key),
			"Client.Invalidate": client.Invalidate(ctx, Prefix+key),
			"Tagged.Get":        errorOf(tagged.Get(ctx, key)),
			"Tagged.Set":        tagged.Set(ctx, key, "v"),
			"InvalidateTag":     tagged.InvalidateTag(ctx, key),
		} {
			if !errors.Is(err, nearcache.ErrInvalidKey) {
				t.Errorf("%s returned %v", call, err)
			}
		}
		Mentions(t, errorOf(nearcache.New(client, nearcache.Config[string]{Name: "reserved", Prefix: Prefix + key, TTL: nearcache.DefaultTTL})), "Prefix", "own keys")
		if keys, _ := server.Server.Do("DBSIZE"); keys != 0 {
			t.Errorf("Redis holds %d keys", keys)
		}
	})
}
