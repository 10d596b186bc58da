package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/send"
)

// Outage makes the error of a write match ErrUnavailable if Redis has not answered, or cannot serve at the moment. It
// then adds the consequence to the text. It returns other errors as they are, such as a refusal or the end of ctx.
func Outage(ctx context.Context, err error, consequence string) error {
	if err == nil || send.Expired(ctx) || errors.Is(err, errs.ErrClosed) || send.NeedsOperator(err) {
		return err
	}
	if reply.IsNetworkError(err) || reply.IsBusy(err) || reply.IsFromReplica(err) || reply.Is(err, reply.ClusterDown) {
		// %.0w matches ErrUnavailable without its text.
		return fmt.Errorf("%.0wRedis is unavailable, so %s: %w", errs.ErrUnavailable, consequence, err)
	}
	return err
}
