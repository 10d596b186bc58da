package reqctx

import (
	"context"
	"testing"
	"time"
)

func TestScopedLoadStartsOnlyBeforeItsDeadline(t *testing.T) {
	t.Parallel()
	for timeout, want := range map[time.Duration]bool{time.Hour: true, 0: false} {
		var keys Keys
		keys.ScopeToCalls()
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		request := keys.Borrow(ctx)
		_, load := keys.NewLoad(t.Context(), request)
		if started := load.Start(); started != want {
			t.Errorf("with a timeout of %v, Start returned %t", timeout, started)
		}
		load.End()
		request.Leave()
		cancel()
	}
}
