//go:build full && !kafkabroker

package kafka_test

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/reloadtest"
)

func TestReloaderNamesTheErrorOfKafka(t *testing.T) {
	h := conforming(newHarness(startCluster(t), nil)).(*fakeHarness)
	node := reloadtest.Start(t, h.Transport(t))

	allow := h.ForbidReading(t, reloadtest.Topic)
	node.AwaitCause("TOPIC_AUTHORIZATION_FAILED", operatorsPassword)
	allow()
	node.AwaitHealth()

	renew := h.Expire(t)
	node.AwaitCause("SASL_AUTHENTICATION_FAILED", operatorsPassword)
	renew()
	node.AwaitHealth()
}
