package natsbus_test

import (
	"testing"

	natsbus "github.com/go-nearcache/nearcache/broadcast/nats"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func TestPrintedOptionsHideTheirCredentials(t *testing.T) {
	t.Parallel()
	const secret, host = "hunter2", "nats.invalid:4222"
	o := natsbus.Options{URLs: []string{"nats://app:" + secret + "@" + host, "nats://" + secret + "@" + host}}
	testutil.PrintsWithout(t, o, secret, host)
	testutil.PrintsWithout(t, natsbus.JetStreamOptions{Options: o, Stream: "shop"}, secret, host, "shop")
}
