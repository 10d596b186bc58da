// Package startup explains why a client could not connect, and says whether waiting can help.
package startup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/internal/wire/resp"
	"github.com/go-nearcache/nearcache/internal/wire/secret"
	"github.com/go-nearcache/nearcache/internal/wire/topology"
	"github.com/go-nearcache/nearcache/tracking"
)

// WorthWaiting reports whether a failed Open may succeed later with the same options and the same server configuration.
// This is the only classification of start-up errors, for every topology. An unknown error is worth waiting for.
func WorthWaiting(ctx context.Context, err error) bool {
	_, wrong := errors.AsType[errs.OptionError](err)
	permanent := wrong || errors.Is(err, tracking.ErrNoTracking) || errors.Is(err, tracking.ErrCredentials) || remedyFor(err) != ""
	return !permanent && !errors.Is(ctx.Err(), context.Canceled)
}

// Options are the settings that a diagnosis needs.
type Options struct {
	Redis      rueidis.ClientOption
	CustomDial bool // the user has set a dial function
}

// Diagnose adds the remedy to an error of Open.
func Diagnose(ctx context.Context, c *Options, err error) error {
	if errors.Is(err, tracking.ErrNoTracking) || errors.Is(err, tracking.ErrCredentials) {
		return err // the error already includes its remedy
	}
	if c.Redis.Sentinel.MasterSet != "" && c.Redis.AuthCredentialsFn != nil && reply.Is(err, reply.BadCredentials) {
		return fmt.Errorf("%w; Options.Redis.AuthCredentialsFn takes the place of Sentinel.Username and Sentinel.Password: "+
			"make it return the sentinels' credentials for their addresses", err)
	}
	if mismatch := tlsMismatch(ctx, c, err); mismatch != nil && ctx.Err() == nil {
		return fmt.Errorf("%w (%w)", mismatch, err)
	}
	if remedy := remedyFor(err); remedy != "" && !strings.Contains(err.Error(), remedy) {
		return fmt.Errorf("%w; %s", reply.Shorten(err), remedy)
	}
	if ClosedAtHello(err) && !strings.Contains(err.Error(), dial.HangUpAdvice) {
		return fmt.Errorf("%w; %s", err, dial.HangUpAdvice)
	}
	return err
}

// ClosedAtHello reports whether a server has closed the connection at HELLO. Such an error is worth waiting for, because
// a proxy without RESP3 looks the same as a proxy whose Redis is down.
func ClosedAtHello(err error) bool {
	atHello := func(e *tracking.LinkError) bool { return e.Step == dial.StepHello && dial.IsHangUp(e.Cause) }
	return errors.Is(err, dial.ErrClosedAtHello) || slices.ContainsFunc(linkErrors(err), atHello)
}

// linkErrors returns the errors of all servers that err names.
func linkErrors(err error) (all []*tracking.LinkError) {
	switch cause := secret.Unredacted(err).(type) { //nolint:errorlint // this function walks the tree itself
	case *tracking.LinkError:
		return append(all, cause)
	case interface{ Unwrap() error }:
		return linkErrors(cause.Unwrap())
	case interface{ Unwrap() []error }:
		for _, part := range cause.Unwrap() {
			all = append(all, linkErrors(part)...)
		}
	}
	return all
}

// remedies gives the advice for each refusal of a connection that only a change of the configuration can end.
var remedies = map[reply.Class]string{
	reply.BadDatabase:    "set Options.Redis.SelectDB to a database that the server has",
	reply.NoDatabases:    "set Options.Redis.SelectDB to 0: the server has no other database",
	reply.BadClientName:  "remove spaces and special characters from Options.Redis.ClientName",
	reply.BadCredentials: "correct Username and Password in Options.Redis, or for sentinels in Options.Redis.Sentinel",
	reply.CommandDenied:  "grant the user the ACL permission",
	reply.KeyDenied:      "grant the user the ACL permission",
	reply.ProtectedMode:  "set a password on the server, or turn protected-mode off",
	reply.UnknownCommand: "enable the command on the server, or clear the field of Options.Redis that needs it",
}

// remedyFor returns the remedy for the first cause of err that waiting cannot cure, or "" if there is none.
func remedyFor(err error) string {
	if remedy := dial.TLSRemedy(err); remedy != "" {
		return remedy
	}
	switch cause := secret.Unredacted(err).(type) { //nolint:errorlint // this function walks the tree itself
	case nil:
		return ""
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
	case errors.Is(err, topology.ErrNotSentinel):
		return "name sentinels in Options.Redis.InitAddress, or clear Sentinel.MasterSet"
	case errors.Is(err, reply.RoleError{Role: reply.Sentinel}):
		return "the server is a sentinel: set Options.Redis.Sentinel.MasterSet, which is master_set in a URL"
	case errors.Unwrap(err) != nil:
		return remedyFor(errors.Unwrap(err))
	}
	return remedies[reply.Classify(err)]
}
