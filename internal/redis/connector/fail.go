package connector

import (
	"context"
	"crypto/tls"
	"net"
	"slices"

	"github.com/redis/rueidis"
)

// FailAll returns n results with the same error.
func FailAll(err error, n int) []rueidis.RedisResult {
	return slices.Repeat([]rueidis.RedisResult{rueidis.NewErrorResult(err)}, n)
}

// Failing returns a client whose calls fail with err. It never connects, and needs no Close.
func Failing(err error) rueidis.Client {
	client, _ := rueidis.NewClient(rueidis.ClientOption{
		InitAddress: []string{"unconnected"}, ForceSingleClient: true, DisableRetry: true, DisableCache: true,
		DialCtxFn: func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) { return nil, err },
	})
	return client
}
