package natsbus

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
)

func TestOptionsDefaults(t *testing.T) {
	options, client, err := JetStreamOptions{Options: Options{URLs: []string{"host-1:4222, tls://host-2"}}}.validate()
	if err != nil {
		t.Fatal(err)
	}
	if options.Prefix != "nearcache.bus." || options.Stream != "nearcache-bus" || options.Replicas != 1 ||
		options.MaxAge != time.Hour || options.MaxBytes != 128<<20 {
		t.Errorf("defaults are %+v", options)
	}
	if servers := strings.Join(client.Servers, " "); servers != "nats://host-1:4222 tls://host-2" {
		t.Errorf("the servers are %s", servers)
	}
}

func TestOptionsRules(t *testing.T) {
	for want, vary := range map[string]func(*JetStreamOptions){
		"URLs is empty":         func(o *JetStreamOptions) { o.URLs = nil },
		"Conn are both set":     func(o *JetStreamOptions) { o.Conn = &nats.Conn{} },
		"invalid URL":           func(o *JetStreamOptions) { o.URLs = []string{"http://user:hidden@host"} },
		`Prefix is "bus"`:       func(o *JetStreamOptions) { o.Prefix = "bus" },
		`Prefix is "b*s."`:      func(o *JetStreamOptions) { o.Prefix = "b*s." },
		`Stream is "a.b"`:       func(o *JetStreamOptions) { o.Stream = "a.b" },
		`Domain is "a b"`:       func(o *JetStreamOptions) { o.Domain = "a b" },
		"Replicas is 6":         func(o *JetStreamOptions) { o.Replicas = 6 },
		"MaxAge is 1s":          func(o *JetStreamOptions) { o.MaxAge = time.Second },
		"MaxBytes is 5":         func(o *JetStreamOptions) { o.MaxBytes = 5 },
		"Client: nats: invalid": func(o *JetStreamOptions) { o.Client = []nats.Option{nats.CustomInboxPrefix("")} },
	} {
		options := JetStreamOptions{Options: Options{URLs: []string{"nats://localhost"}}}
		vary(&options)
		_, err := NewJetStream(options)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("NewJetStream gave %v, want an error with %q", err, want)
		}
		if err != nil && strings.Contains(err.Error(), "hidden") {
			t.Errorf("the error tells the password: %v", err)
		}
	}
}

func TestEncode(t *testing.T) {
	for name, want := range map[string]string{
		"near.cache-1:a_b": "near.cache-1:a_b", ".a..b.": "%2Ea%2E%2Eb%2E", "a*>b c%": "a%2A%3Eb%20c%25", "ü": "%C3%BC",
	} {
		if got := encode(name); got != want {
			t.Errorf("encode(%q) = %q, want %q", name, got, want)
		}
	}
}

func TestAddressHasNoCredentials(t *testing.T) {
	transport, err := New(Options{URLs: []string{"user:hidden@one,two:4223"}})
	if err != nil {
		t.Fatal(err)
	}
	if got := transport.Capabilities().Address; got != "one:4222" {
		t.Errorf("the address is %q, want one:4222", got)
	}
}
