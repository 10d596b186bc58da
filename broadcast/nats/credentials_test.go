//go:build full

package natsbus_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	natsbus "github.com/go-nearcache/nearcache/broadcast/nats"
)

// authority issues credentials for one account.
type authority struct {
	operator, account nkeys.KeyPair
	claims            *jwt.AccountClaims
	resolver          server.MemAccResolver
	file              string // of the credentials that nodes use
	user              string // whose they are
}

func must[T any](t testing.TB) func(T, error) T {
	return func(value T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

func newAuthority(t testing.TB) *authority {
	t.Helper()
	a := &authority{file: filepath.Join(t.TempDir(), "service.creds")}
	a.operator, a.account = must[nkeys.KeyPair](t)(nkeys.CreateOperator()), must[nkeys.KeyPair](t)(nkeys.CreateAccount())
	a.claims = jwt.NewAccountClaims(must[string](t)(a.account.PublicKey()))
	a.publish(t)
	a.issue(t)
	return a
}

// publish makes the account known to the server as it is now.
func (a *authority) publish(t testing.TB) {
	t.Helper()
	if err := a.resolver.Store(a.claims.Subject, must[string](t)(a.claims.Encode(a.operator))); err != nil {
		t.Fatal(err)
	}
}

// issue writes credentials of a new user.
func (a *authority) issue(t testing.TB) {
	t.Helper()
	pair := must[nkeys.KeyPair](t)(nkeys.CreateUser())
	a.user = must[string](t)(pair.PublicKey())
	token := must[string](t)(jwt.NewUserClaims(a.user).Encode(a.account))
	content := must[[]byte](t)(jwt.FormatUserConfig(token, must[[]byte](t)(pair.Seed())))
	if err := errors.Join(os.WriteFile(a.file+".new", content, 0o600), os.Rename(a.file+".new", a.file)); err != nil {
		t.Fatal(err)
	}
}

// TestFaultCredentialsEnd: the server turns everybody out. Nodes read the file again whenever they connect, and go on with what somebody has put there.
func TestFaultCredentialsEnd(t *testing.T) {
	a := newAuthority(t)
	broadcasttest.RunFault(t, broadcasttest.Config{
		Name: "nats",
		Start: func(t testing.TB) broadcasttest.Harness {
			h := newHarness(startBroker(t, server.Options{
				TrustedKeys: []string{must[string](t)(a.operator.PublicKey())}, AccountResolver: &a.resolver,
			}), natsbus.New)
			// Load the account now. While one login loads it, another can find it without its signing keys.
			must[*server.Account](t)(h.live.LookupAccount(a.claims.Subject))
			h.client = []nats.Option{nats.UserCredentials(a.file)}
			return h
		},
	}, "credentials-end", func(f broadcasttest.Fault) {
		live := f.Harness.(*harness).live
		a.claims.Revoke(a.user)
		a.publish(f)
		live.UpdateAccountClaims(must[*server.Account](f)(live.LookupAccount(a.claims.Subject)), a.claims)
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		for _, node := range append(f.Publishers, f.Subscribers...) {
			for node.Send(ctx, broadcast.Frame{Topic: "turned-out", Data: []byte("frame")}) == nil {
			}
		}
		a.issue(f)
	})
}

// TestWrongCredentials: what never was good is a mistake, and not waited for.
func TestWrongCredentials(t *testing.T) {
	b := startBroker(t, server.Options{Username: "service", Password: "right"})
	transport, err := natsbus.New(natsbus.Options{URLs: []string{b.URL()}, Client: []nats.Option{nats.UserInfo("service", "wrong")}})
	bus := newBus(t, transport, err)
	if err := bus.Publish(t.Context(), broadcast.Message{Topic: "any"}); !errors.Is(err, broadcast.ErrRejected) {
		t.Errorf("publish with a wrong password gave %v, want ErrRejected", err)
	}
	if _, err := bus.Subscribe(t.Context(), "any", broadcasttest.NewRecorder(nil).Handler()); !errors.Is(err, broadcast.ErrRejected) {
		t.Errorf("subscribe with a wrong password gave %v, want ErrRejected", err)
	}
}
