package services

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/postgrestest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// Queries has the name and the private field of sqlc's type.
type Queries struct{ db any }

// A middleware puts a connection into the context, and a handler begins a transaction on that connection.
func TestLoadOnAConnectionIsCachedOnlyOutsideItsTransaction(t *testing.T) {
	t.Parallel()
	type connectionKey struct{}
	pool, err := pgxpool.New(t.Context(), postgrestest.Start(t).URL())
	Check(t, err)
	defer pool.Close()
	conn, err := pool.Acquire(t.Context())
	Check(t, err)
	defer conn.Release()

	server, row := redistest.Start(t, redistest.Config{}), ""
	cache := StringCache(t, Open(t, OptionsFor(server)), func(ctx context.Context, _ string) (string, error) {
		ctx.Value(connectionKey{})
		return row, nil
	})
	for key, held := range map[string]any{"pooled": conn, "single": conn.Conn(), "sqlc": &Queries{conn}} {
		ctx := context.WithValue(t.Context(), connectionKey{}, held)
		wantLoaded := func(key, loaded string) {
			t.Helper()
			row = loaded
			if got, err := cache.Get(ctx, key); got != loaded || err != nil {
				t.Errorf("%s: got %q, %v; want %q", key, got, err, loaded)
			}
		}
		tx, err := conn.Begin(t.Context())
		Check(t, err)
		wantLoaded(key, "uncommitted")
		Check(t, tx.Rollback(t.Context()))
		wantLoaded(key, "committed")

		wantLoaded("idle "+key, "committed")
		Eventually(t, "the result of an idle connection is stored", func() bool {
			stored, _ := Stored(t, server, Prefix+"idle "+key)
			return stored == "committed"
		})
	}
}
