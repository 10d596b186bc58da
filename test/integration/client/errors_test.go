package client_test

import (
	"crypto/tls"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/tracking"
)

func matchesAll(t *testing.T, call string, err error, kinds ...error) {
	t.Helper()
	for _, kind := range kinds {
		if !errors.Is(err, kind) {
			t.Errorf("%s: %v does not match %q", call, err, kind)
		}
	}
}

func TestErrorsWhileRedisIsDown(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		client := Open(t, OptionsFor(server))
		server.Kill()
		AwaitDown(t, client)
		matchesAll(t, "Fence", client.Fence(t.Context()), tracking.ErrLinkDown, nearcache.ErrUnavailable, nearcache.ErrDisconnected)
		_, err := nearcache.Open(t.Context(), OptionsFor(server))
		matchesAll(t, "Open", err, tracking.ErrLinkDown, nearcache.ErrUnavailable)
		Mentions(t, err, "start a server")
	})
}

func TestErrorsWithoutRedis(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var policy nearcache.DisconnectPolicy
		n := NewBusNode(t, broadcast.NewNetwork(broadcast.NetworkOptions{}), policy, func(string) (string, error) { return "v", nil })
		for call, err := range map[string]error{
			"Fence":  n.Client.Fence(t.Context()),
			"Touch":  n.Cache.Touch(t.Context(), "k"),
			"Update": errorOf(n.Cache.Update(t.Context(), "k", func(string, bool) (string, error) { return "v", nil })),
			"Clear":  errorOf(n.Cache.Clear(t.Context(), nearcache.BulkOptions{})),
		} {
			matchesAll(t, call, err, nearcache.ErrNoRedis)
		}
	})
}

func TestStallNamesAnOptionOfTheClient(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		client := Open(t, OptionsFor(server))
		Check(t, server.Pause())
		AwaitDown(t, client)
		Mentions(t, errors.New(client.Health().Reason), "no reply within 1s (Options.RemoteTimeout)")
		Check(t, server.Resume())
	})
}

func TestTLSErrorsNameTheirCause(t *testing.T) {
	t.Parallel()
	authority, err := redistest.NewAuthority()
	Check(t, err)
	server := redistest.Start(t, redistest.Config{TLS: &redistest.TLSConfig{Authority: authority, Mutual: true}})
	expired, err := authority.IssueUntil("node", time.Now().Add(-time.Minute))
	Check(t, err)
	for _, test := range []struct {
		config *tls.Config
		remedy string
	}{
		{&tls.Config{RootCAs: authority.Pool(), Certificates: []tls.Certificate{expired}}, "renew the client certificate"},
		{&tls.Config{RootCAs: authority.Pool(), Certificates: []tls.Certificate{expired}, MaxVersion: tls.VersionTLS12}, "renew the client certificate"},
		{&tls.Config{RootCAs: authority.Pool()}, "put a client certificate"},
		{&tls.Config{}, "check the server's certificate"},
	} {
		options := OptionsAt(server.TLSAddr())
		options.Redis.TLSConfig = test.config
		_, err := nearcache.Open(Bounded(t), options)
		if err == nil || strings.Count(err.Error(), test.remedy) != 1 || strings.Contains(err.Error(), "start a server") || errors.Is(err, nearcache.ErrUnavailable) {
			t.Errorf("want %q: %v", test.remedy, err)
		}
	}
}
