package conn

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/redis/secret"
)

func TestRedactionKeepsWhatADialErrorProves(t *testing.T) {
	var secrets secret.Keeper
	secrets.Add("replica")
	original := &Error{Cause: ErrNotPrimary}
	err := secrets.Redact(original)
	if err.Error() == original.Error() || !NotSent(err) || !Misdirected(err) {
		t.Errorf("%v: NotSent is %t, and Misdirected is %t", err, NotSent(err), Misdirected(err))
	}
}
