package errs

import (
	"errors"
	"regexp"
	"strings"
)

// quoted matches the output of the verb %q.
const quoted = `"(?:[^"\\]|\\.)*"`

// wordsBeforeKeys are the patterns that precede a quoted key in the library's own errors. A new error that names a key
// must use one of them.
var wordsBeforeKeys = []string{
	`: (?:of the |the )?key`,
	`nearcache: cache ` + quoted + `:`,
	`nearcache: invalid key:(?: nearcache reserves)?`,
	`: that of`,
	`: (?:en|de)code the value of`,
	`: update: Redis holds`,
	`itself: (?:the loader|Compute) of`,
	`KeyError without a cause for`,
	`and no error for`,
	`LoadMany was asked for`,
	`and has returned`,
}

var keyInError = regexp.MustCompile(`(` + strings.Join(wordsBeforeKeys, "|") + `) ` + quoted)

// RedactKeys returns an error for the log, without the keys that the library has put into its text. A loader or a
// handler gets such errors from its own calls of a cache. RedactKeys works on the text, because that code may wrap them
// with %v. Other quoted text stays, such as the name of a table.
func RedactKeys(err error) error {
	text := err.Error()
	if !keyInError.MatchString(text) {
		return err
	}
	return errors.New(keyInError.ReplaceAllString(text, `$1 "…"`))
}
