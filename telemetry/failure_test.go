package telemetry

import (
	"regexp"
	"testing"

	"github.com/go-nearcache/nearcache/internal/wire/secret"
)

// FuzzStatusCode feeds it what servers, scripts and proxies may send as an error. Its result names a series: it must be a short
// upper-case word, and must hold no more of the text than the code.
func FuzzStatusCode(f *testing.F) {
	for _, message := range []string{
		"", " ", "WRONGTYPE Operation against a key", "READONLY", "unknown command 'GET'", "MOVED 3999 127.0.0.1:6381",
		"NOPERM this user has no permissions", "user:42 is locked", "ERR", "\x00\xff",
	} {
		f.Add(message)
	}
	code := regexp.MustCompile(`^[A-Z_]{1,32}$`)
	f.Fuzz(func(t *testing.T, message string) {
		if got := statusCode(message); !code.MatchString(got) {
			t.Errorf("statusCode(%q) = %q", message, got)
		}
	})
}

type errorReply string

func (e errorReply) Error() string { return string(e) }
func (errorReply) IsNil() bool     { return false }

// A redacted reply keeps its status code, unless that word is the secret.
func TestStatusOfARedactedReply(t *testing.T) {
	var secrets secret.Keeper
	secrets.Add("SESAME")
	for text, want := range map[errorReply]string{"NOPERM user SESAME": "NOPERM", "SESAME is unknown": "ERR"} {
		if got := classifyRedis(secrets.Redact(text)).status; got != want {
			t.Errorf("%q has the status %q, want %q", text, got, want)
		}
	}
}
