package usercode

import (
	"context"
	"crypto/tls"
	"errors"
	"net"

	"github.com/redis/rueidis"
)

// Redis wraps the user's dial and credentials functions in option. A panic, runtime.Goexit, or a nil connection without
// an error becomes an error. rueidis calls these functions on its own goroutines, where a panic would end the process.
func Redis(option rueidis.ClientOption) rueidis.ClientOption {
	if credentials := option.AuthCredentialsFn; credentials != nil {
		option.AuthCredentialsFn = func(about rueidis.AuthCredentialsContext) (found rueidis.AuthCredentials, err error) {
			err = called(func() (err error) { found, err = credentials(about); return err })
			return found, err
		}
	}
	if dial := option.DialFn; dial != nil {
		option.DialFn = func(address string, dialer *net.Dialer, config *tls.Config) (net.Conn, error) {
			return connected(func() (net.Conn, error) { return dial(address, dialer, config) })
		}
	}
	if dial := option.DialCtxFn; dial != nil {
		option.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, config *tls.Config) (net.Conn, error) {
			return connected(func() (net.Conn, error) { return dial(ctx, address, dialer, config) })
		}
	}
	return option
}

func called(do func() error) (err error) {
	if ending := Run(func() { err = Error(do(), nil) }); ending != nil {
		return ending
	}
	return err
}

func connected(dial func() (net.Conn, error)) (connection net.Conn, err error) {
	err = called(func() (err error) { connection, err = dial(); return err })
	if err == nil && connection == nil {
		err = errors.New("nearcache: the function that connects to Redis returned neither a connection nor an error")
	}
	return connection, err
}
