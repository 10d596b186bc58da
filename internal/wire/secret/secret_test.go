package secret

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/rueidismsg"
)

func TestRedact(t *testing.T) {
	t.Parallel()
	var k Keeper
	cause := errors.New("ERR unknown command 'HELLO' in 'HELLO 3 AUTH default hunter2'") // a proxy's words
	if err := k.Redact(cause); !errors.Is(err, cause) || k.In(cause) {
		t.Errorf("without secrets: %v", err)
	}
	k.Add("")
	k.Add("hunter2")
	if err := k.Redact(cause); strings.Contains(err.Error(), "hunter2") || !strings.Contains(err.Error(), "unknown command 'HELLO'") {
		t.Errorf("%v", err)
	}
	if other := errors.New("connection refused"); !errors.Is(k.Redact(other), other) || k.Redact(nil) != nil || k.In(nil) || !k.In(cause) {
		t.Error("what holds no secret is changed")
	}
}

func TestRedactRemovesQuotedArguments(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"ERR unknown command 'SET', with args beginning with: 'k' 'it's a value' ": "ERR unknown command 'SET'",
		"unknown command `SET`, with args beginning with: `k`, `value`, ":          "unknown command `SET`",
		"a, with args beginning with: 'v' \nb, with args beginning with: 'w'\nc":   "a\nb\nc",
		"NOPERM this user has no permissions to run the 'set' command":             "NOPERM this user has no permissions to run the 'set' command",
	} {
		if got := new(Keeper).Redact(errors.New(text)).Error(); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestHide(t *testing.T) {
	t.Parallel()
	token := strings.Repeat("0123456789", 20)
	for _, test := range []struct {
		secrets    []string
		text, want string
	}{
		{[]string{token}, "'AUTH' 'default' '" + token[:105] + "' ", "'AUTH' 'default' '***' "},
		{[]string{"hunter2\n"}, "'hunter2 '", "'***'"},
		{[]string{`hun"ter`}, `got "hun\"ter"`, `got "***"`},
		{[]string{"hunt", "hunter2"}, "hunter2, hunt", "***, ***"},
		{[]string{"hunter2"}, "hunt", "hunt"},
	} {
		var k Keeper
		for _, secret := range test.secrets {
			k.Add(secret)
		}
		if got := k.Hide(test.text); got != test.want {
			t.Errorf("%q: got %q, want %q", test.text, got, test.want)
		}
	}
}

func TestRedactedErrorKeepsItsKind(t *testing.T) {
	t.Parallel()
	var k Keeper
	k.Add("hunter2")
	kind := errors.New("refused")
	original := fmt.Errorf("%w: hunter2", kind)
	err := k.Redact(original)
	if !errors.Is(err, kind) || errors.Unwrap(err) != nil || Unredacted(err).Error() != original.Error() {
		t.Errorf("%v has lost its kind, or wraps the secret", err)
	}
	if text := fmt.Sprintf("%v %+v %#v", err, err, err); strings.Contains(text, "hunter2") {
		t.Error(text)
	}
}

func TestWatch(t *testing.T) {
	t.Parallel()
	var k Keeper
	n := 0
	option := rueidis.ClientOption{Password: "fixed", AuthCredentialsFn: func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
		n++
		return rueidis.AuthCredentials{Password: fmt.Sprintf("token-%04d", n)}, nil
	}}
	k.Watch(&option)
	if err := k.Redact(errors.New("fixed")); err.Error() != "***" {
		t.Errorf("%v", err)
	}
	for range 1000 {
		if _, err := option.AuthCredentialsFn(rueidis.AuthCredentialsContext{}); err != nil {
			t.Fatal(err)
		}
	}
	if err := k.Redact(errors.New("token-1000 and token-0994")); err.Error() != "*** and ***" {
		t.Errorf("%v", err)
	}
	if len(k.known) != kept {
		t.Errorf("%d secrets are kept", len(k.known))
	}
}

func TestRedactedErrorKeepsItsType(t *testing.T) {
	t.Parallel()
	var k Keeper
	k.Add("redis")
	dial := &net.OpError{Op: "dial", Err: &net.DNSError{Name: "redis"}}
	if found, _ := errors.AsType[*net.OpError](k.Redact(fmt.Errorf("connect: %w", dial))); found != dial {
		t.Errorf("the network error is %v", found)
	}
	err := k.Redact(fmt.Errorf("SET: %w", rueidismsg.Error("NOSCRIPT redis")))
	if found, ok := errors.AsType[*rueidis.RedisError](err); !ok || found.Error() != "NOSCRIPT ***" || !found.IsNoScript() {
		t.Errorf("the reply is %v", found)
	}
	if found, ok := errors.AsType[interface {
		error
		IsNil() bool
	}](err); !ok || found.Error() != "NOSCRIPT ***" {
		t.Errorf("as an interface, the reply is %v", found)
	}
	if _, ok := errors.AsType[*net.OpError](err); ok {
		t.Error("a reply is a network error")
	}
}

func TestSentinelErrorsAreNotRedacted(t *testing.T) {
	t.Parallel()
	var k Keeper
	k.Add("e")
	for _, err := range []error{rueidis.Nil, rueidis.ErrClosing, context.Canceled, context.DeadlineExceeded} {
		if k.In(err) {
			t.Errorf("%v becomes %v", err, k.Redact(err))
		}
	}
}

func TestUnknownRueidisRevealsNoSecret(t *testing.T) {
	var k Keeper
	k.Watch(&rueidis.ClientOption{Password: "sesame"})
	err := k.Redact(rueidismsg.Error("NOPERM sesame"))
	defer rueidismsg.FailCheck()()
	var reply *rueidis.RedisError
	if errors.As(err, &reply) || reply != nil || err.Error() != "NOPERM ***" {
		t.Errorf("the error is %q, and wraps %v", err, reply)
	}
}
