package servers

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/resp"
	"github.com/go-nearcache/nearcache/internal/redis/secret"
	"github.com/go-nearcache/nearcache/tracking"
)

// A WrongOption is the error for a field of Options.
type WrongOption struct {
	Field string // such as "Redis.InitAddress"
	text  string
}

func (e WrongOption) Error() string { return e.text }

// NewWrongOption returns the error for a field whose value breaks a rule.
func NewWrongOption(field string, value any, rule string) error {
	return WrongOption{field, fmt.Sprintf("nearcache: Options.%s is %v: it %s", field, value, rule)}
}

// WorthWaiting reports whether a failed Open may succeed later with the same options and the same server configuration.
// This is the only classification of start-up errors, for every topology. An unknown error is worth waiting for.
func WorthWaiting(ctx context.Context, err error) bool {
	_, wrong := errors.AsType[WrongOption](err)
	permanent := wrong || errors.Is(err, tracking.ErrNoTracking) || errors.Is(err, tracking.ErrCredentials) || remedyFor(err) != ""
	return !permanent && !errors.Is(ctx.Err(), context.Canceled)
}

// diagnose adds the remedy to an error of Open.
func (p *Pool) diagnose(ctx context.Context, err error) error {
	switch {
	case errors.Is(err, tracking.ErrNoTracking) && !p.Degrade:
		return fmt.Errorf("%w; or set Options.Tracking to Degrade, to run without tracking: with a test server such as miniredis, also set DegradedTTL to NoLocal; "+
			"for a drop-in client, pass these options to Open and call goredis.AttachTo or Client.Rueidis", err)
	case errors.Is(err, tracking.ErrNoTracking), errors.Is(err, tracking.ErrCredentials):
		return err // it has its remedy
	}
	if mismatch := p.tlsMismatch(ctx, err); mismatch != nil && ctx.Err() == nil {
		return fmt.Errorf("%w (%w)", mismatch, err)
	}
	if remedy := remedyFor(err); remedy != "" {
		return fmt.Errorf("%w; %s", err, remedy)
	}
	return err
}

// permanentReplies are the refusals of a connection that only a change of the configuration ends. Servers have no codes for most of them.
var permanentReplies = []struct{ words, remedy string }{
	{"DB index", "set Options.Redis.SelectDB to a database that the server has"},
	{"SELECT is not allowed", "set Options.Redis.SelectDB to 0: the server has no other database"},
	{"Client names cannot", "remove spaces and special characters from Options.Redis.ClientName"},
	{"WRONGPASS", credentialsRemedy},
	{"NOAUTH", credentialsRemedy},
	{"NOPERM", "grant the user the ACL permission"},
	{"DENIED", "set a password on the server, or turn protected-mode off"},
	{"unknown command 'SENTINEL'", sentinelRemedy},
	{"unknown command `SENTINEL`", sentinelRemedy},
	{"unknown command", commandRemedy},
	{"unknown subcommand", commandRemedy},
}

const (
	credentialsRemedy = "correct Username and Password in Options.Redis, or for sentinels in Options.Redis.Sentinel"
	sentinelRemedy    = "the server is not a sentinel: name sentinels in Options.Redis.InitAddress, or clear Sentinel.MasterSet"
	commandRemedy     = "enable the command on the server, or clear the field of Options.Redis that needs it"
)

// remedyFor returns the remedy for the first cause of err that waiting cannot cure, or "" if there is none.
func remedyFor(err error) string {
	switch cause := secret.Unredacted(err).(type) { //nolint:errorlint // this function walks the tree itself
	case nil:
		return ""
	case *tls.CertificateVerificationError:
		return "check the server's certificate, and RootCAs and ServerName of the TLSConfig"
	case tls.RecordHeaderError:
		return "the server does not speak TLS: correct the port, or clear the TLSConfig"
	case *net.OpError:
		if cause.Op == "remote error" && strings.Contains(cause.Err.Error(), "certificate") {
			return "put a client certificate that the server trusts into Certificates of the TLSConfig"
		}
		return remedyFor(cause.Err)
	case interface{ Unwrap() []error }:
		for _, part := range cause.Unwrap() {
			if remedy := remedyFor(part); remedy != "" {
				return remedy
			}
		}
		return ""
	default:
		return remedyForOne(cause)
	}
}

func remedyForOne(err error) string {
	switch {
	case errors.Is(err, resp.ErrSyntax):
		return "the server is not Redis: correct Options.Redis.InitAddress"
	case errors.Is(err, rueidis.ErrNoCache): // wraps every refused CLIENT command of a new connection
		return "allow the CLIENT command on the server, or clear the field of Options.Redis that needs it"
	case errors.Is(err, rueidis.ErrInvalidShardsRefreshInterval), errors.Is(err, rueidis.ErrInvalidTopologyRefreshInterval):
		return "correct that field of Options.Redis"
	case errors.Unwrap(err) != nil:
		return remedyFor(errors.Unwrap(err))
	case strings.Contains(err.Error(), `role is "sentinel"`):
		return "the server is a sentinel: set Options.Redis.Sentinel.MasterSet, which is master_set in a URL"
	}
	_, reply := RefusalOf(err)
	for _, known := range permanentReplies {
		if strings.Contains(strings.ToLower(reply), strings.ToLower(known.words)) {
			return known.remedy
		}
	}
	return ""
}

// tlsMismatch returns an error if only one side of the failed connection uses TLS. Such a server hangs up or stays silent, like one that is
// unavailable. So tlsMismatch tries both ways, without credentials.
func (p *Pool) tlsMismatch(ctx context.Context, failure error) error {
	field, config, addresses := "Redis.TLSConfig", p.Redis.TLSConfig, p.Redis.InitAddress
	if link, ok := errors.AsType[*tracking.LinkError](failure); ok {
		addresses = []string{link.Address}
	} else if p.Redis.Sentinel.MasterSet != "" {
		field, config = "Redis.Sentinel.TLSConfig", p.Redis.Sentinel.TLSConfig
	}
	hungUp := slices.ContainsFunc([]error{io.EOF, syscall.ECONNRESET, syscall.EPIPE, resp.ErrSyntax}, func(kind error) bool { return errors.Is(failure, kind) })
	if p.Redis.DialCtxFn != nil || p.Redis.DialFn != nil || config == nil && !hungUp {
		return nil
	}
	for _, address := range addresses {
		switch {
		case config == nil && p.speaksTLS(ctx, address) && !p.speaksPlaintext(ctx, address):
			return NewWrongOption(field, "nil", "must be set, because "+address+" speaks only TLS: nearcache.ParseURL sets it for rediss://")
		case config != nil && p.speaksPlaintext(ctx, address) && !p.speaksTLS(ctx, address):
			return NewWrongOption(field, "set", "must be nil, because "+address+" does not speak TLS")
		}
	}
	return nil
}

func (p *Pool) speaksTLS(ctx context.Context, address string) bool {
	c, err := conn.Dial(ctx, rueidis.ClientOption{InitAddress: []string{address}, Dialer: p.Redis.Dialer, TLSConfig: new(tls.Config)})
	if err == nil {
		_ = c.Close()
	}
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	return err == nil || untrusted
}

func (p *Pool) speaksPlaintext(ctx context.Context, address string) bool {
	ctx, cancel := context.WithTimeout(ctx, p.RemoteTimeout)
	defer cancel()
	option := rueidis.ClientOption{InitAddress: []string{address}, Dialer: p.Redis.Dialer}
	option.Dialer.Timeout = 0 // ctx bounds the attempt
	_, err := conn.Identify(ctx, option)
	return err == nil || conn.Answer(err) != ""
}
