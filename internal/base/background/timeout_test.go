package background

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

type countingContext struct {
	context.Context
	lookups atomic.Int32
}

func (c *countingContext) Value(key any) any {
	c.lookups.Add(1)
	return c.Context.Value(key)
}

func TestTimerDoesNotUseTheCallersContext(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		caller := &countingContext{Context: t.Context()}
		ctx, cancel := WithTimeout(caller, time.Second)
		defer cancel()
		caller.lookups.Store(0)
		<-ctx.Done()
		synctest.Wait()
		if n := caller.lookups.Load(); n != 0 {
			t.Errorf("the timer has looked up %d values", n)
		}
	})
}
