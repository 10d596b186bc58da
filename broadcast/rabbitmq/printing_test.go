package rabbitmq_test

import (
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/go-nearcache/nearcache/broadcast/rabbitmq"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// A tokenLogin is a login that is no pointer, so fmt prints its content.
type tokenLogin string

func (tokenLogin) Mechanism() string  { return "PLAIN" }
func (l tokenLogin) Response() string { return string(l) }

func TestPrintedOptionsHideTheirCredentials(t *testing.T) {
	t.Parallel()
	const secret, host = "hunter2", "rabbit.invalid:5672"
	o := rabbitmq.Options{
		URLs:   []string{"amqp://app:" + secret + "@" + host},
		Config: amqp.Config{SASL: []amqp.Authentication{&amqp.PlainAuth{Password: secret}, tokenLogin(secret)}},
	}
	testutil.PrintsWithout(t, o, secret, host)
	testutil.PrintsWithout(t, rabbitmq.FanoutOptions{Options: o, MaxBytes: 4711}, secret, host, "4711")
	testutil.PrintsWithout(t, rabbitmq.StreamsOptions{Options: o, MaxBytes: 4711}, secret, host, "4711")
}
