package telemetry

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"reflect"
	"strings"

	semconv "go.opentelemetry.io/otel/semconv/v1.39.0"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
	"github.com/go-nearcache/nearcache/internal/wire/secret"
)

// classify returns the error.type to record for err. For nil it returns the zero failure, which means success.
func classify(err error) failure {
	if err == nil {
		return failure{}
	}
	return failure{kind: errorType(err)}
}

// classifyRedis is [classify] for the result of a Redis command. A nil reply (a missing key) is a success. An error
// reply is classified by its leading code, such as OOM or NOPERM.
func classifyRedis(err error) failure {
	if err == nil {
		return failure{}
	}
	if reply, ok := secret.AsType[redisError](err); ok {
		if reply.IsNil() {
			return failure{}
		}
		code := statusCode(reply.Error())
		if !strings.Contains(err.Error(), code) {
			code = "ERR" // the first word was redacted from err as a secret, so do not record it
		}
		return failure{kind: code, status: code}
	}
	return classify(err)
}

// redisError matches the error replies of rueidis, and of any client whose errors have an IsNil method.
type redisError interface {
	Error() string
	IsNil() bool
}

// statusCode returns the upper-case code that an error reply begins with, such as WRONGTYPE. It returns "ERR" if there
// is none, because clients strip that generic code. An overlong word also becomes "ERR", because a script can reply
// with any text.
func statusCode(message string) string {
	const longest = 32
	code, _, _ := strings.Cut(message, " ")
	if code == "" || len(code) > longest || strings.ContainsFunc(code, notOfCode) {
		return "ERR"
	}
	return code
}

func notOfCode(r rune) bool { return (r < 'A' || r > 'Z') && r != '_' }

// errorType returns the attribute error.type: "timeout", "canceled", or "eof" if the peer closed the connection. For
// other errors it returns the Go type, as [semconv.ErrorType] does.
//
// Types such as that of errors.New or errors.Join say nothing about the failure. For those, errorType returns the type
// of the first wrapped error that has a meaningful one, or else [semconv.ErrorTypeOther].
func errorType(err error) string {
	if unsent, ok := secret.AsType[*dial.Error](err); ok {
		err = unsent.Cause // classify why the dial failed, not the wrapper
	}
	if errors.Is(err, context.Canceled) {
		return "canceled"
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return "timeout"
	}
	if netErr, ok := secret.AsType[net.Error](err); ok && netErr.Timeout() {
		return "timeout"
	}
	// The peer closed the connection. Both errors come from errors.New, so they would otherwise be reported as _OTHER.
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return "eof"
	}
	kind := semconv.ErrorType(typed(err)).Value.AsString()
	if !anonymousTypes[kind] {
		return kind
	}
	for ; err != nil; err = errors.Unwrap(err) {
		if several, ok := err.(interface{ Unwrap() []error }); ok {
			for _, one := range several.Unwrap() {
				if kind := errorType(one); kind != other {
					return kind
				}
			}
		}
	}
	return other
}

// typed returns the error in err's chain that has an ErrorType method. Without one, it strips the wrappers of
// fmt.Errorf, and returns the first other error.
func typed(err error) error {
	type selfNaming interface {
		error
		ErrorType() string
	}
	if named, ok := errors.AsType[selfNaming](err); ok && named.ErrorType() != "" {
		return named
	}
	for reflect.TypeOf(err) == wrapperType && errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	return err
}

var wrapperType = reflect.TypeOf(fmt.Errorf("%w", errAny))

var other = semconv.ErrorTypeOther.Value.AsString()

// anonymousTypes are the error types that say nothing about a failure: those of errors.New, errs.Sentinel, errors.Join,
// and fmt.Errorf with several wrapped errors.
var anonymousTypes = map[string]bool{
	reflect.TypeOf(errors.New("")).String():                      true,
	reflect.TypeOf(fmt.Errorf("%w %w", errAny, errAny)).String(): true,
	reflect.TypeOf(errs.Sentinel("")).String():                   true,
	reflect.TypeOf(errors.Join(errAny)).String():                 true,
}

var errAny = errors.New("")
