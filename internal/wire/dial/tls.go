package dial

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"runtime"
	"sync"
	"weak"
)

// A derivedName is a TLS ServerName that ParseURL took from a URL's first host. Unlike a name that the user has set, it
// may not match the certificates of the deployment's other servers.
type derivedName struct {
	name     string
	ownHosts sync.Map // the hosts whose last certificate was valid only for their own name
}

// derivedNames maps a weak.Pointer[tls.Config] to its *derivedName. A rueidis.ClientOption has no field for this.
var derivedNames sync.Map

// AcceptOwnNames lets [Connect] also accept a certificate for the dialed host, while config keeps its present
// ServerName. It does not apply to a clone of config, or to a user's dial function.
func AcceptOwnNames(config *tls.Config) {
	key := weak.Make(config)
	derivedNames.Store(key, &derivedName{name: config.ServerName})
	runtime.AddCleanup(config, func(key weak.Pointer[tls.Config]) { derivedNames.Delete(key) }, key)
}

// dialTLS dials with TLS. It verifies the certificate against ServerName first, because a cluster or a sentinel may
// announce IP addresses that no certificate names. After AcceptOwnNames, a certificate that matches only the dialed
// host causes a second dial with that name. Later dials of the host start with the name that worked.
func dialTLS(ctx context.Context, dialer *net.Dialer, config *tls.Config, address string) (net.Conn, error) {
	dial := func(config *tls.Config) (net.Conn, error) {
		return (&tls.Dialer{NetDialer: dialer, Config: config}).DialContext(ctx, "tcp", address)
	}
	host, _, _ := net.SplitHostPort(address)
	found, _ := derivedNames.Load(weak.Make(config))
	derived, ok := found.(*derivedName)
	if !ok || derived.name != config.ServerName || derived.name == host {
		return dial(config)
	}
	first, second := config, config.Clone()
	second.ServerName = host
	_, own := derived.ownHosts.Load(host)
	if own {
		first, second = second, first
	}
	c, err := dial(first)
	wrong, ok := errors.AsType[x509.HostnameError](err)
	fitsOtherName := ok && wrong.Certificate.VerifyHostname(second.ServerName) == nil
	if !fitsOtherName {
		return c, err
	}
	if own {
		derived.ownHosts.Delete(host)
	} else {
		derived.ownHosts.Store(host, true)
	}
	return dial(second)
}
