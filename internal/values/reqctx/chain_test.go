package reqctx

import (
	"context"
	"database/sql"
	"sync"
	"testing"
)

type (
	txKey struct{}

	embedding struct{ context.Context }
	parent    = context.Context

	// Extended is a context with further methods, as a session's is.
	Extended interface{ context.Context }

	hiding struct{ context.Context }

	// A changing context replaces its parent under its lock.
	changing struct {
		mu sync.Mutex
		context.Context
	}

	// A chained context embeds its own type.
	chained struct {
		*chained //nolint:unused // only the search for a parent reads it
		context.Context
	}
)

func (hiding) Value(any) any { return nil }

func TestTransactionBehindAWrapper(t *testing.T) {
	t.Parallel()
	inTx := context.WithValue(t.Context(), txKey{}, new(sql.Tx))
	deep := inTx
	for range 20 {
		deep = context.WithoutCancel(&embedding{deep})
	}
	for name, c := range map[string]struct {
		ctx  context.Context
		want bool
	}{
		"a struct":                {embedding{inTx}, true},
		"a pointer":               {&embedding{inTx}, true},
		"another interface":       {struct{ Extended }{inTx}, true},
		"a private field":         {struct{ parent }{inTx}, true},
		"that behind a pointer":   {&struct{ parent }{inTx}, true},
		"an embedded wrapper":     {struct{ embedding }{embedding{inTx}}, true},
		"an embedded pointer":     {&struct{ *embedding }{&embedding{inTx}}, true},
		"a recursive type":        {&chained{Context: inTx}, true},
		"many layers":             {deep, true},
		"no transaction":          {embedding{t.Context()}, false},
		"a wrapper that hides it": {embedding{hiding{inTx}}, false},
		"a value that hides it":   {context.WithValue(embedding{inTx}, txKey{}, nil), false},
		"no parent":               {hiding{}, false},
		"a nil pointer":           {context.WithValue(&nilSafe{}, otherKey{}, 1), false},
	} {
		if got := HasTransaction(c.ctx); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

// A nilSafe context works without the wrapper that it embeds.
type nilSafe struct{ *embedding }

func (*nilSafe) Value(any) any { return nil }

func (c *changing) Value(key any) any {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.Context.Value(key)
}

// The race detector is the judge.
func TestParentUnderALockIsNotRead(t *testing.T) {
	t.Parallel()
	ctx := &changing{Context: t.Context()}
	var writer sync.WaitGroup
	writer.Go(func() {
		ctx.mu.Lock()
		defer ctx.mu.Unlock()
		ctx.Context = context.WithoutCancel(ctx.Context)
	})
	if HasTransaction(ctx) {
		t.Error("a transaction is seen")
	}
	writer.Wait()
}

type otherKey struct{}
