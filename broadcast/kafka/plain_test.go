//go:build full

package kafka_test

import (
	"context"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearcache/nearcache/internal/testenv/plaintest"
)

func TestPlainMessages(t *testing.T) {
	h := newHarness(startCluster(t), nil)
	plaintest.Run(t, h.Transport(t), func(payload string) {
		h.administer(t, func(ctx context.Context, client *kgo.Client) error {
			return client.ProduceSync(ctx, &kgo.Record{Topic: "nearcache.bus.plain", Value: []byte(payload)}).FirstErr()
		})
	})
}
