package dial

import (
	"crypto/tls"
	"net"
	"strings"

	"github.com/go-nearcache/nearcache/internal/wire/secret"
)

// HangUpAdvice lists the reasons for which a server closes a new connection without a reply.
const HangUpAdvice = "a proxy without RESP3, such as twemproxy, closes the connection at HELLO: connect to Redis directly; " +
	"other causes are a TCP proxy whose Redis is down, and missing TLS"

// Remedy returns what to do about a connection that could not be made, or "" if the error does not tell.
func Remedy(err error) string {
	if remedy := TLSRemedy(err); remedy != "" {
		return remedy
	}
	if op, ok := secret.AsType[*net.OpError](err); ok && op.Op == "dial" {
		return "start a server there or correct the address"
	}
	if IsHangUp(err) {
		return HangUpAdvice
	}
	return ""
}

// TLSRemedy returns what to do about a TLS error that a retry will not cure, or "" for any other error.
func TLSRemedy(err error) string {
	if _, ok := secret.AsType[*tls.CertificateVerificationError](err); ok {
		return "check the server's certificate, and RootCAs and ServerName of the TLSConfig"
	}
	if _, ok := secret.AsType[tls.RecordHeaderError](err); ok {
		return "the server does not speak TLS: correct the port, or clear the TLSConfig"
	}
	switch op, ok := secret.AsType[*net.OpError](err); { // crypto/tls has no type for the server's alerts
	case !ok || op.Op != "remote error":
	case strings.Contains(op.Err.Error(), "expired certificate"):
		return "renew the client certificate in Certificates of the TLSConfig"
	case strings.Contains(op.Err.Error(), "certificate"):
		return "put a client certificate that the server trusts into Certificates of the TLSConfig"
	}
	return ""
}
