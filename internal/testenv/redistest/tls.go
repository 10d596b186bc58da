package redistest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"strconv"
	"time"
)

// An Authority is a private certificate authority, trusted by those who are given its [Authority.Pool] and by nobody else.
type Authority struct{ self tls.Certificate }

// NewAuthority makes one.
func NewAuthority() (*Authority, error) {
	a := new(Authority)
	var err error
	a.self, err = a.sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: "redistest authority"},
		IsCA:    true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageCertSign,
	})
	return a, err
}

// Pool returns what a program must trust to trust what the authority has signed.
func (a *Authority) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(a.self.Leaf)
	return pool
}

// PEM returns the authority's certificate as a file has it.
func (a *Authority) PEM() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.self.Leaf.Raw})
}

// Issue returns a certificate for 127.0.0.1 that serves a server and a client alike.
func (a *Authority) Issue(name string) (tls.Certificate, error) {
	return a.IssueUntil(name, time.Time{})
}

// IssueUntil is Issue for a certificate that expires at a given time. The zero time means in a day.
func (a *Authority) IssueUntil(name string, expiry time.Time) (tls.Certificate, error) {
	return a.sign(&x509.Certificate{
		NotAfter:    expiry,
		Subject:     pkix.Name{CommonName: name},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	})
}

// sign makes a certificate with a new key. The first one is the authority's own, and signs itself.
func (a *Authority) sign(template *x509.Certificate) (tls.Certificate, error) {
	if template.NotBefore = time.Now().Add(-time.Hour); template.NotAfter.IsZero() {
		template.NotAfter = time.Now().Add(24 * time.Hour)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("redistest: certificate: %w", err)
	}
	parent, signer := a.self.Leaf, a.self.PrivateKey
	if parent == nil {
		parent, signer = template, key
	}
	encoded, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), signer)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("redistest: certificate: %w", err)
	}
	leaf, err := x509.ParseCertificate(encoded)
	return tls.Certificate{Certificate: [][]byte{encoded}, PrivateKey: key, Leaf: leaf}, err
}

// TLSConfig says that a server takes TLS connections too, on [Server.TLSAddr]. The server binary must have been built with TLS.
type TLSConfig struct {
	// Authority has signed the server's certificate, and those of clients.
	Authority *Authority

	// Mutual has the server refuse clients without a certificate of the authority.
	Mutual bool
}

// TLSAddr returns the address for TLS connections, "127.0.0.1:port"; "" without [Config.TLS].
func (s *Server) TLSAddr() string {
	if s.config.TLS == nil {
		return ""
	}
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(s.tlsPort))
}

// prepareTLS writes what the server needs into its directory, and chooses a port.
func (s *Server) prepareTLS() error {
	authority := s.config.TLS.Authority
	certificate, err := authority.Issue("redistest server")
	if err != nil {
		return err
	}
	key, err := x509.MarshalPKCS8PrivateKey(certificate.PrivateKey)
	if err != nil {
		return fmt.Errorf("redistest: key: %w", err)
	}
	for name, block := range map[string]*pem.Block{
		"server.crt": {Type: "CERTIFICATE", Bytes: certificate.Certificate[0]},
		"server.key": {Type: "PRIVATE KEY", Bytes: key},
		"ca.crt":     {Type: "CERTIFICATE", Bytes: authority.self.Leaf.Raw},
	} {
		if err := os.WriteFile(s.path(name), pem.EncodeToMemory(block), 0o600); err != nil {
			return fmt.Errorf("redistest: %w", err)
		}
	}
	s.tlsPort, err = s.reserved.Reserve(0)
	return err
}
