package write_test

import (
	"context"
	"errors"
	"testing"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestStrayInvalidationIsRepeatedAfterTheCommit(t *testing.T) {
	forEachDeferredCall(t, func(t *testing.T, p *deferredPair) {
		var ended context.Context
		p.commit(t, func(ctx context.Context) error {
			ended = ctx
			return nil
		})
		committed := "old"
		for row, outer := range map[string]context.Context{"no scope": t.Context(), "an ended scope": ended} {
			p.commit(t, func(ctx context.Context) error {
				Check(t, errors.Join(p.store(ctx, lateKey, row), p.invalidate(outer)))
				p.commit(t, func(context.Context) error { return nil }) // a later scope leaves the stray to this one
				p.wantEverywhere(t, committed)
				return nil
			})
			committed = row
			p.wantEverywhere(t, committed)
		}
	})
}

func TestOtherGoroutinesInvalidationIsNotRepeated(t *testing.T) {
	forEachDeferredCall(t, func(t *testing.T, p *deferredPair) {
		var loads int64
		p.commit(t, func(context.Context) error {
			done := make(chan error)
			go func() {
				_, err := p.transact(t.Context(), func(context.Context) error { return p.invalidate(t.Context()) })
				done <- errors.Join(err, p.invalidate(t.Context()))
			}()
			Check(t, <-done)
			p.wantEverywhere(t, "old")
			loads = p.loads.Load()
			return nil
		})
		p.wantEverywhere(t, "old")
		if more := p.loads.Load() - loads; more != 0 {
			t.Errorf("%d further loads", more)
		}
	})
}

func TestStrayOfACacheWithoutALoaderErasesNoLaterWrite(t *testing.T) {
	for name, c := range deferredCalls() {
		RunVirtual(t, name, func(t *testing.T) {
			client, wantLogged := openCounting(t, missingScope)
			carts := openScoped(t, client, c.isTagged, stringConfig{})
			new(table).commit(t, func(context.Context) error {
				return errors.Join(c.call(t.Context(), client, carts), carts.Set(t.Context(), lateKey, "a book"))
			})
			wantRow(t.Context(), t, carts, lateKey, "a book")
			wantLogged(0)
		})
	}
}

// The loader gives only a default, so the repeat would lose the cart.
func TestSetSupersedesAnEarlierStray(t *testing.T) {
	for name, isTagged := range map[string]bool{"Cache": false, "Tagged": true} {
		RunVirtual(t, name, func(t *testing.T) {
			outer := t.Context()
			carts := openScoped(t, Open(t, OptionsFor(StartRedis(t))), isTagged, stringConfig{Load: Always("empty")})
			new(table).commit(t, func(context.Context) error {
				Check(t, carts.DeleteMany(outer, []string{"7/set", "7/deleted again"}))
				Check(t, carts.SetMany(outer, map[string]string{"7/set": "a book", "7/deleted again": "a book"}))
				Check(t, carts.Delete(outer, "7/deleted again"))
				done := make(chan error)
				go func() { done <- carts.Set(outer, "7/deleted again", "another request's old row") }()
				return <-done
			})
			wantRow(outer, t, carts, "7/set", "a book")
			wantRow(outer, t, carts, "7/deleted again", "empty")
		})
	}
}
