package conn

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/wire/dial"
	"github.com/go-nearcache/nearcache/internal/wire/secret"
)

func TestRedactionKeepsWhatADialErrorProves(t *testing.T) {
	var secrets secret.Keeper
	secrets.Add("replica")
	original := &dial.Error{Cause: ErrNotPrimary}
	err := secrets.Redact(original)
	if err.Error() == original.Error() || !dial.NotSent(err) || !Misdirected(err) {
		t.Errorf("%v: NotSent is %t, and Misdirected is %t", err, dial.NotSent(err), Misdirected(err))
	}
}
