package send

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// A limit ends as the context of context.WithTimeout does, whoever waits for it, and whenever.
func TestLimit(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		l := withLazyTimeout(t.Context(), time.Second)
		if deadline, ok := l.Deadline(); !ok || !deadline.Equal(time.Now().Add(time.Second)) {
			t.Errorf("deadline %v, %v", deadline, ok)
		}
		if err := l.Err(); err != nil {
			t.Errorf("at the beginning: %v", err)
		}
		child, cancel := context.WithCancel(l)
		defer cancel()
		began := time.Now()
		<-child.Done()
		if took := time.Since(began); took != time.Second || !errors.Is(child.Err(), context.DeadlineExceeded) || !errors.Is(l.Err(), context.DeadlineExceeded) {
			t.Errorf("after %v: %v, %v", took, child.Err(), l.Err())
		}
		l.cancel()

		sooner, cancel := context.WithTimeoutCause(t.Context(), time.Millisecond, errors.New("the caller's"))
		defer cancel()
		l = withLazyTimeout(sooner, time.Second)
		defer l.cancel()
		if deadline, _ := l.Deadline(); !deadline.Equal(time.Now().Add(time.Millisecond)) {
			t.Errorf("the deadline is %v, and not the caller's", deadline)
		}
		<-sooner.Done()
		if l.Err() == nil {
			t.Error("the caller's end is not known before anybody waits")
		}
		<-l.Done()
		if cause := context.Cause(l); cause == nil || cause.Error() != "the caller's" {
			t.Errorf("cause: %v", cause)
		}

		l = withLazyTimeout(t.Context(), time.Hour)
		done := l.Done()
		l.cancel()
		<-done
	})
}
