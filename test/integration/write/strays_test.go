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

// Another request stores the old row between the Set and the commit.
func TestStrayIsRepeatedDespiteALaterSet(t *testing.T) {
	for name, isTagged := range map[string]bool{"Cache": false, "Tagged": true} {
		RunVirtual(t, name, func(t *testing.T) {
			outer := t.Context()
			rows := openScoped(t, Open(t, OptionsFor(StartRedis(t))), isTagged, stringConfig{Load: Always("committed")})
			new(table).commit(t, func(context.Context) error {
				Check(t, rows.Delete(outer, lateKey))
				Check(t, rows.Set(outer, lateKey, "committed"))
				done := make(chan error)
				go func() { done <- rows.Set(outer, lateKey, "old") }()
				return <-done
			})
			wantRow(outer, t, rows, lateKey, "committed")
		})
	}
}
