package background

import (
	"context"
	"errors"
	"testing"
)

func TestLoanFollowsItsContextUntilItEnds(t *testing.T) {
	type key struct{}
	ctx, cancel := context.WithCancel(context.WithValue(t.Context(), key{}, "value"))
	loan := Lend(ctx)
	if got := loan.Value(key{}); got != "value" {
		t.Errorf("the value during the call is %v", got)
	}
	loan.End()
	if got, err := loan.Value(key{}), loan.Err(); got != nil || err != nil {
		t.Errorf("after the call, the value is %v and the error is %v", got, err)
	}

	derived, release := context.WithCancel(loan) // package context panics if a parent is done without an error
	defer release()
	cancel()
	<-derived.Done()
	if err := loan.Err(); !errors.Is(err, context.Canceled) {
		t.Errorf("after a later cancellation, the error is %v", err)
	}
}

func TestLoanKeepsTheErrorOfItsContext(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	loan := Lend(ctx)
	loan.End()
	if err := loan.Err(); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the error is %v", err)
	}
}
