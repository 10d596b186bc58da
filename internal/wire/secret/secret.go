// Package secret removes passwords and cached values from errors and logs. A server or a proxy that does not know a
// command repeats its arguments in the error reply. The arguments of HELLO and AUTH include the password, and those of
// SET and PUBLISH include a value.
package secret

import (
	"context"
	"errors"
	"io"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/rueidismsg"
)

// kept is how many secrets a Keeper remembers. Rotating tokens must not accumulate, and an error reply can quote only a
// recent one.
const kept = 8

// A Keeper remembers a client's passwords, in order to hide them in error texts. The zero value is ready. It is safe
// for concurrent use.
type Keeper struct {
	mu    sync.Mutex
	known []string
}

// Add remembers a secret.
func (k *Keeper) Add(secret string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if secret == "" || slices.Contains(k.known, secret) {
		return
	}
	k.known = append(k.known[max(0, len(k.known)+1-kept):len(k.known):len(k.known)], secret)
}

// Watch remembers the passwords of an option. It also wraps the option's AuthCredentialsFn, to remember each password
// that the function returns.
func (k *Keeper) Watch(option *rueidis.ClientOption) {
	k.Add(option.Password)
	k.Add(option.Sentinel.Password)
	ask := option.AuthCredentialsFn
	if ask == nil {
		return
	}
	option.AuthCredentialsFn = func(about rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
		credentials, err := ask(about)
		k.Add(credentials.Password)
		return credentials, err
	}
}

// Redact returns err or, if Clean changes its text, an error with the clean text. That error matches what err matches
// in errors.Is and errors.As, so a password that is an ordinary word changes no behavior. It wraps nothing, so code
// that prints a chain of errors does not reach the secret.
func (k *Keeper) Redact(err error) error {
	if !k.In(err) {
		return err
	}
	return &redacted{k.Clean(err.Error()), func() error { return err }, k.Clean}
}

type redacted struct {
	text     string
	original func() error // a function, so that not even %#v prints the secret
	clean    func(string) string
}

func (e *redacted) Error() string        { return e.text }
func (e *redacted) Is(target error) bool { return errors.Is(e.original(), target) }

// As implements errors.As. Only a server's reply repeats a secret, so a reply is passed on as a redacted copy.
func (e *redacted) As(target any) bool {
	if !errors.As(e.original(), target) {
		return false
	}
	found := reflect.ValueOf(target).Elem()
	if reply, ok := reflect.TypeAssert[*rueidis.RedisError](found); ok && !reply.IsNil() {
		hidden := rueidismsg.Error(e.clean(reply.Error()))
		if hidden == nil { // no copy can be made, and the original has the secret
			found.SetZero()
			return false
		}
		found.Set(reflect.ValueOf(hidden))
	}
	return true
}

// Unredacted returns the error that Redact replaced with err, or else err. The result is for classification, never for
// output.
func Unredacted(err error) error {
	if e, ok := err.(*redacted); ok { //nolint:errorlint // only this very error
		return Unredacted(e.original())
	}
	return err
}

// AsType is errors.AsType that also looks behind redactions. The result is for classification, never for output.
func AsType[E error](err error) (found E, ok bool) {
	err = Unredacted(err)
	switch e := err.(type) { //nolint:errorlint // this function walks the tree itself
	case E:
		return e, true
	case interface{ Unwrap() error }:
		return AsType[E](e.Unwrap())
	case interface{ Unwrap() []error }:
		for _, part := range e.Unwrap() {
			if found, ok = AsType[E](part); ok {
				break
			}
		}
	}
	return found, ok
}

// In reports whether Redact would change an error. It is false for well-known errors such as io.EOF, whose
// fixed text reveals nothing, and which callers compare with ==.
func (k *Keeper) In(err error) bool {
	if err == nil || slices.Contains(sentinels, err) {
		return false
	}
	text := err.Error()
	return k.Clean(text) != text
}

var sentinels = []error{rueidis.Nil, rueidis.ErrClosing, context.Canceled, context.DeadlineExceeded, os.ErrDeadlineExceeded, io.EOF, io.ErrUnexpectedEOF}

// Clean returns the text of an error without passwords, and without the arguments that a reply quotes.
func (k *Keeper) Clean(text string) string { return k.Hide(WithoutArguments(text)) }

// WithoutArguments removes the arguments that Redis quotes in its reply to an unknown command. They are not escaped, so
// only the end of the line shows where they end.
func WithoutArguments(text string) string {
	before, arguments, found := strings.Cut(text, ", with args beginning with:")
	if !found {
		return text
	}
	if _, rest, more := strings.Cut(arguments, "\n"); more { // a joined error
		return before + "\n" + WithoutArguments(rest)
	}
	return before
}

// partLength is how many leading bytes of a secret suffice for Hide to recognize it. Redis cuts the arguments that it
// repeats at 128 bytes, so a reply may quote only a part.
const partLength = 12

// Hide returns text with *** in place of each secret. It also finds a secret that is cut off, quoted, or has spaces for
// its line breaks.
func (k *Keeper) Hide(text string) string {
	var hidden []bool // by byte of text; secrets may overlap
	for _, secret := range k.all() {
		quoted := strconv.Quote(secret)
		for _, form := range []string{secret, quoted[1 : len(quoted)-1], oneLine.Replace(secret)} {
			for at := 0; at < len(text); {
				i := strings.Index(text[at:], form[:min(len(form), partLength)])
				if i < 0 {
					break
				}
				if hidden == nil {
					hidden = make([]bool, len(text))
				}
				at += i
				for n := 0; n < len(form) && at < len(text) && text[at] == form[n]; n, at = n+1, at+1 {
					hidden[at] = true
				}
			}
		}
	}
	if hidden == nil {
		return text
	}
	var b strings.Builder
	for i := range len(text) {
		if !hidden[i] {
			b.WriteByte(text[i])
		} else if i == 0 || !hidden[i-1] {
			b.WriteString(Hidden)
		}
	}
	return b.String()
}

var oneLine = strings.NewReplacer("\r", " ", "\n", " ")

// all returns the known secrets. The caller must not modify the slice.
func (k *Keeper) all() []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.known
}
