package dial

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"testing"

	"github.com/redis/rueidis"
)

// A framework may reuse the caller's context once its call has returned.
func TestAbandonedDialLosesItsCallersValues(t *testing.T) {
	type key struct{}
	ctx, giveUp := context.WithCancel(context.WithValue(t.Context(), key{}, "request"))
	defer giveUp()
	returned, seen := make(chan struct{}), make(chan any, 2)
	dial := func(ctx context.Context, _ string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
		seen <- ctx.Value(key{})
		giveUp()
		<-returned
		seen <- ctx.Value(key{})
		return nil, io.EOF
	}
	_, err := Connect(ctx, Bound(rueidis.ClientOption{InitAddress: []string{"memory"}, DialCtxFn: dial}))
	close(returned)
	if !errors.Is(err, context.Canceled) {
		t.Errorf("the dial returned %v", err)
	}
	if during, after := <-seen, <-seen; during != "request" || after != nil {
		t.Errorf("the dial function saw %v during the call, and %v after it", during, after)
	}
}
