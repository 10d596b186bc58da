package secret_test

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/wire/secret"
)

func TestHideInAddresses(t *testing.T) {
	for address, want := range map[string]string{
		"host:6379":                       "host:6379",
		"amqp://host:5672/vhost":          "amqp://host:5672/vhost",
		"amqp://app:hunter2@host/vhost":   "amqp://***@host/vhost",
		"amqp://app:hun@ter/2#%@host":     "amqp://***@host",
		"nats://token@host":               "nats://***@host",
		"nats://a:hunter2@x,nats://b:2@y": "nats://***@y",
		"app:hunter2@host":                "***@host",
		"app:hunter://2@host":             "***@host",
		"host:6379,password=hunter@2":     "host:6379,password=***",
	} {
		if got := secret.HideInAddresses([]string{address})[0]; got != want {
			t.Errorf("%q becomes %q, want %q", address, got, want)
		}
	}
}
