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

	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/secret"
)

// classify names the class of an error; the zero failure is success.
func classify(err error) failure {
	if err == nil {
		return failure{}
	}
	return failure{kind: errorType(err)}
}

// classifyRedis is [classify] for the outcome of a command. A nil reply is a success. The class of an error that the server sent is the
// code that it begins with.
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
			code = "ERR" // the word was redacted
		}
		return failure{kind: code, status: code}
	}
	return classify(err)
}

// redisError is what rueidis's error replies have in common with those of any client that can tell a nil reply.
type redisError interface {
	error
	IsNil() bool
}

// statusCode returns the upper-case word that an error reply begins with. Clients strip the generic one, ERR. ERR also stands for a word
// that is too long to be a code, since scripts may answer anything.
func statusCode(message string) string {
	const longest = 32
	code, _, _ := strings.Cut(message, " ")
	if code == "" || len(code) > longest || strings.ContainsFunc(code, notOfCode) {
		return "ERR"
	}
	return code
}

func notOfCode(r rune) bool { return (r < 'A' || r > 'Z') && r != '_' }

// errorType returns error.type: "timeout" or "canceled" if the operation ran out of time or was given up, "eof" if the other side closed
// the connection, and otherwise what the conventions' own [semconv.ErrorType] says.
//
// That function takes all errors without a type of their own for one type, named after the function that made them. Here the first error
// that such an error wraps, and that has a type, counts. If there is none, the answer is [semconv.ErrorTypeOther].
func errorType(err error) string {
	if unsent, ok := secret.AsType[*conn.DialError](err); ok {
		err = unsent.Cause // why there is no connection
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
	// How a connection that the other side closed is told; both would be of no type.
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

// typed returns the error in a chain that names its own type, or else the first one that fmt.Errorf has not made.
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

// anonymousTypes are the types behind errors.New, errs.Sentinel, fmt.Errorf with several wrapped errors, and errors.Join.
var anonymousTypes = map[string]bool{
	reflect.TypeOf(errors.New("")).String():                      true,
	reflect.TypeOf(fmt.Errorf("%w %w", errAny, errAny)).String(): true,
	reflect.TypeOf(errs.Sentinel("")).String():                   true,
	reflect.TypeOf(errors.Join(errAny)).String():                 true,
}

var errAny = errors.New("")
