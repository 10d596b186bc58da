package main

import (
	"bytes"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
)

func TestMain(m *testing.M) { leakcheck.Main(m) }

func TestEachTransport(t *testing.T) {
	for _, name := range transportNames {
		if name != "rabbitmq" { // needs its own server: see TestRabbitMQ
			t.Run(name, func(t *testing.T) { testTransport(t, name) })
		}
	}
}

func testTransport(t *testing.T, name string) {
	t.Parallel()
	address := startBroker(t, name)
	var output bytes.Buffer
	if err := run(t.Context(), &output, name, address, 3, 10); err != nil {
		t.Fatalf("run: %v\n%s", err, output.String())
	}
	t.Log(output.String())
	verdict := "within its bound"
	if name == "nats" || name == "gossip" {
		verdict = "has no fence"
	}
	for _, line := range []string{"asked the database 0 times", "10 updates", "all have forgotten", "losses reported: 0", verdict} {
		if !strings.Contains(output.String(), line) {
			t.Errorf("the output lacks %q", line)
		}
	}
}

func TestUnknownTransport(t *testing.T) {
	err := run(t.Context(), t.Output(), "pigeon", "", 2, 1)
	if err == nil || !strings.Contains(err.Error(), `"pigeon"`) || !strings.Contains(err.Error(), "gossip") {
		t.Errorf("run = %v", err)
	}
}
