package testutil

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
)

// PrintsWithout checks that no verb of fmt and no handler of slog shows a secret of options, also behind a pointer or
// in a field. It also checks that the usual verbs still show the useful words.
func PrintsWithout[T any](t testing.TB, options T, secret string, useful ...string) {
	t.Helper()
	forms := map[string]any{"a value": options, "a pointer": &options, "a field": struct{ Cache T }{options}}
	spellings := []string{secret, fmt.Sprintf("%x", secret), strings.Trim(fmt.Sprintf("%d", []byte(secret)), "[]")}
	for form, value := range forms {
		var text, json strings.Builder
		slog.New(slog.NewTextHandler(&text, nil)).Info("start", "options", value)
		slog.New(slog.NewJSONHandler(&json, nil)).Info("start", "options", value)
		outputs := map[string]string{"a text log": text.String(), "a JSON log": json.String()}
		for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%d", "%x"} {
			outputs[verb] = fmt.Sprintf(verb, value)
		}
		for how, output := range outputs {
			for _, spelling := range spellings {
				if strings.Contains(output, spelling) {
					t.Errorf("%T as %s: %s shows the secret: %s", options, form, how, output)
				}
			}
		}
		for _, how := range []string{"%v", "%+v", "%#v", "a text log"} {
			for _, word := range useful {
				if !strings.Contains(outputs[how], word) {
					t.Errorf("%T as %s: %s lacks %q: %s", options, form, how, word, outputs[how])
				}
			}
		}
	}
}
