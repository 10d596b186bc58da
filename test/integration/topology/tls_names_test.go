package topology_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
)

// A discovered server has a certificate for 127.0.0.1 only.
func TestCertificatesOfDiscoveredServers(t *testing.T) {
	t.Parallel()
	authority, err := redistest.NewAuthority()
	Check(t, err)
	_, port, err := net.SplitHostPort(redistest.Start(t, redistest.Config{TLS: &redistest.TLSConfig{Authority: authority}}).TLSAddr())
	Check(t, err)
	for name, c := range map[string]struct {
		first, dialed string
		change        func(*nearcache.Options)
		accepted      bool
	}{
		"its own name":          {first: "seed.test", dialed: "127.0.0.1", accepted: true},
		"the first host's name": {first: "127.0.0.1", dialed: "localhost", accepted: true},
		"neither name":          {first: "seed.test", dialed: "localhost"},
		"an unknown authority":  {first: "seed.test", dialed: "127.0.0.1", change: func(o *nearcache.Options) { o.Redis.TLSConfig.RootCAs = x509.NewCertPool() }},
		"a changed ServerName":  {first: "seed.test", dialed: "127.0.0.1", change: func(o *nearcache.Options) { o.Redis.TLSConfig.ServerName = "pinned.test" }},
		"the user's own config": {first: "seed.test", dialed: "127.0.0.1", change: func(o *nearcache.Options) {
			o.Redis.TLSConfig = &tls.Config{ServerName: "seed.test", RootCAs: authority.Pool()}
		}},
	} {
		options, err := nearcache.ParseURL("rediss://" + c.first)
		Check(t, err)
		options.Redis.TLSConfig.RootCAs, options.Redis.InitAddress = authority.Pool(), []string{net.JoinHostPort(c.dialed, port)}
		if c.change != nil {
			c.change(&options)
		}
		for range 2 { // the second dial starts with the name that the certificate had
			_, err := dial.Identify(Bounded(t), options.Redis)
			if _, rejected := errors.AsType[*tls.CertificateVerificationError](err); c.accepted && err != nil || !c.accepted && !rejected {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
}
