package tracking

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestTLS(t *testing.T) {
	t.Parallel()
	authority, err := redistest.NewAuthority()
	check(t, err)
	s := redistest.Start(t, redistest.Config{TLS: &redistest.TLSConfig{Authority: authority}})

	r := newRecorder(t)
	o := options(s, r)
	o.Redis.InitAddress = []string{s.TLSAddr()}
	o.Redis.TLSConfig = &tls.Config{RootCAs: x509.NewCertPool()}
	if _, err := Open(t.Context(), o); !errors.Is(err, ErrLinkDown) {
		t.Errorf("with an unknown certificate: %v", err)
	} else if _, ok := errors.AsType[*tls.CertificateVerificationError](err); !ok {
		t.Errorf("the cause is not wrapped: %v", err)
	}
	o.Redis.TLSConfig = &tls.Config{RootCAs: authority.Pool()}
	tracker := open(t, o)
	s.Do(t, "SET", "k:1", "v")
	fence(t, tracker)
	r.awaitKey("k:1", 0)
	check(t, Probe(t.Context(), o.Redis, "k:"))

	// A frozen server, and so a link that is given up without the peer's help.
	r = newRecorder(t)
	o.Handler, o.Deadline = r, 300*time.Millisecond
	open(t, o)
	check(t, s.Pause())
	i, _ := r.awaitMethod("lost", 0)
	check(t, s.Resume())
	healed(t, s, r, i)
}
