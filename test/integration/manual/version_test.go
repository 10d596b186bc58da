package manual_test

import (
	"go/types"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	configLiteral = regexp.MustCompile(`nearcache\.Config\[([^{\s]+)\]\{`)
	lastName      = regexp.MustCompile(`\w+$`)
	// versionOrReason matches the field, or a comment that says why it is missing.
	versionOrReason = regexp.MustCompile(`(?m)(^|,)\s*Version:|// No Version: \w`)
)

// unversionedConfigs returns the literals of Config in a text whose values may be structs, and that neither set Version
// nor say why not. It searches text, because the code in a page or a comment need not parse.
func unversionedConfigs(text string) (literals []string) {
	text = strings.ReplaceAll(text, "\n//\t", "\n") // code in a Go comment
	for _, at := range configLiteral.FindAllStringSubmatchIndex(text, -1) {
		element := lastName.FindString(text[at[2]:at[3]]) // Order for []*Order
		isPredeclared := types.Universe.Lookup(element) != nil
		if fields := untilClosingBrace(text[at[1]:]); !isPredeclared && !versionOrReason.MatchString(fields) {
			literals = append(literals, text[at[0]:at[1]]+fields+"}")
		}
	}
	return literals
}

// untilClosingBrace returns the text before the first closing brace that has no opening brace.
func untilClosingBrace(text string) string {
	depth := 0
	for i, char := range text {
		switch {
		case char == '{':
			depth++
		case char == '}' && depth == 0:
			return text[:i]
		case char == '}':
			depth--
		}
	}
	return text
}

// Without Version, a field that a release adds reads as zero. Readers copy these caches.
func TestEachCacheOfStructsHasAVersion(t *testing.T) {
	t.Parallel()
	sources := slices.DeleteFunc(files(t, ".go", "bench", "internal", "test", "testdata"), func(name string) bool {
		return strings.HasSuffix(name, "_test.go") && !strings.HasPrefix(path.Base(name), "example")
	})
	for _, name := range append(sources, files(t, ".md")...) {
		for _, literal := range unversionedConfigs(read(t, name)) {
			t.Errorf("%s: set Version, or add a comment \"// No Version: \" with the reason:\n%s", name, literal)
		}
	}
}

func TestUnversionedConfigs(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]int{
		`nearcache.Config[User]{Name: "users", Version: "1"}`:                  0,
		"nearcache.Config[User]{\n\tLoad: func() {},\n\tVersion: v,\n}":        0,
		"//\tnearcache.Config[User]{\n//\t\tVersion: v,\n//\t}":                0,
		"nearcache.Config[User]{\n\t// No Version: Python reads them.\n}":      0,
		`nearcache.Config[[]byte]{Name: "images"}`:                             0,
		`nearcache.Config[User]{Name: "users"}`:                                1,
		`nearcache.Config[[]*shop.Order]{Name: "orders"}`:                      1,
		`nearcache.Config[map[string]Order]{Name: "orders"}`:                   1,
		"nearcache.Config[User]{\n\t// Version: v,\n}":                         1,
		"nearcache.Config[User]{\n\t// No Version:\n}":                         1,
		`nearcache.Config[User]{Name: "a"}, nearcache.Config[Key]{Version: v}`: 1,
	} {
		if got := unversionedConfigs(text); len(got) != want {
			t.Errorf("got %d literals, want %d in\n%s", len(got), want, text)
		}
	}
}
