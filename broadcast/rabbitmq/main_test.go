package rabbitmq_test

import (
	"context"
	"sync"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/exampletest"
	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/rabbittest"
)

// broker returns the broker that all tests share: starting one takes seconds, so only a test that needs it does, which
// fuzzing does not. Tests do not run in parallel, since some stop it.
var broker = sync.OnceValue(func() *rabbittest.Server {
	server, err := rabbittest.Run(context.Background())
	if err != nil {
		panic(err) // it says what to install
	}
	cleanup = server.Close
	return server
})

var cleanup = func() {}

// exampleBroker lends the examples the broker of the tests.
func exampleBroker(context.Context) (env []string, stop func() error, err error) {
	return []string{"AMQP_URL=" + broker().URL()}, func() error { return nil }, nil
}

func TestMain(m *testing.M) {
	leakcheck.Main(leakcheck.SuiteFunc(func() int {
		code := exampletest.With(m, exampleBroker).Run()
		cleanup()
		return code
	}))
}
