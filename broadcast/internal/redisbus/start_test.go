package redisbus

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

type closeCounter struct {
	Transport
	closes int
}

func (c *closeCounter) Close(context.Context) error {
	c.closes++
	return nil
}

func TestLateTransportIsClosedAfterTheDeadline(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		inner, proceed := new(closeCounter), make(chan struct{})
		absent := &connectingTransport{connected: make(chan struct{}), stop: func() {}}
		absent.running.Go(func() {
			absent.run(false, func() (Transport, error) {
				<-proceed
				return inner, nil
			})
		})
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		_ = absent.Close(ctx)
		close(proceed)
		synctest.Wait()
		if inner.closes != 1 {
			t.Errorf("the transport was closed %d times", inner.closes)
		}
	})
}
