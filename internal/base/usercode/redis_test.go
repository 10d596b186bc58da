package usercode_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io/fs"
	"net"
	"runtime"
	"testing"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/usercode"
)

func TestRedis(t *testing.T) {
	here, there := net.Pipe()
	defer here.Close()
	defer there.Close()
	var connection net.Conn
	var do func() error
	option := usercode.Redis(rueidis.ClientOption{
		AuthCredentialsFn: func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
			return rueidis.AuthCredentials{Username: "somebody"}, do()
		},
		DialFn:    func(string, *net.Dialer, *tls.Config) (net.Conn, error) { return connection, do() },
		DialCtxFn: func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) { return connection, do() },
	})
	calls := map[string]func() (any, error){
		"AuthCredentialsFn": func() (any, error) {
			c, err := option.AuthCredentialsFn(rueidis.AuthCredentialsContext{})
			return c.Username, err
		},
		"DialFn":    func() (any, error) { return option.DialFn("", nil, nil) },
		"DialCtxFn": func() (any, error) { return option.DialCtxFn(t.Context(), "", nil, nil) },
	}
	for name, call := range calls {
		connection, do = here, func() error { return nil }
		want := any(here)
		if name == "AuthCredentialsFn" {
			want = "somebody"
		}
		if got, err := call(); got != want || err != nil {
			t.Errorf("%s returns %v, %v", name, got, err)
		}
		do = func() error { return fs.ErrExist }
		if _, err := call(); !errors.Is(err, fs.ErrExist) {
			t.Errorf("%s fails: %v", name, err)
		}
		for how, misbehave := range map[string]func() error{
			"panics": func() error { panic("no") }, "ends its goroutine": func() error { runtime.Goexit(); return nil }, "returns a nil pointer": func() error { return (*missing)(nil) },
		} {
			do = misbehave
			if _, err := call(); err == nil {
				t.Errorf("%s %s: no error", name, how)
			}
		}
		if name != "AuthCredentialsFn" {
			connection, do = nil, func() error { return nil }
			if _, err := call(); err == nil {
				t.Errorf("%s returns nothing: no error", name)
			}
		}
	}
	if option := usercode.Redis(rueidis.ClientOption{}); option.AuthCredentialsFn != nil || option.DialFn != nil || option.DialCtxFn != nil {
		t.Error("functions were added to an option that has none")
	}
}
