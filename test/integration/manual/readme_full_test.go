//go:build full

package manual_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// readmeOpening inserts the README's first code into testdata/readme_opening.go. It checks err after each statement, as
// that code asks its reader to.
func readmeOpening(t *testing.T) program {
	t.Helper()
	block := matches("(?s)```go\n(.*?)```", read(t, "README.md"))[0]
	block = regexp.MustCompile(`(?m)^\S.*\)(?: //.*)?$`).ReplaceAllString(block, "$0\ncheck(err)")
	code := strings.Replace(read(t, "test/integration/manual/testdata/readme_opening.go"), "// README\n", block, 1)
	return program{name: "README-opening", files: map[string]string{"main.go": code}, prints: "{42 Ada} {42 Grace}\n"}
}

// readmeMessage inserts the code of the README's section "A message" into testdata/readme.go.
func readmeMessage(t *testing.T) program {
	t.Helper()
	blocks := matches("(?s)```(?:go|text)\n(.*?)```", section(t, "README.md", "A message"))
	if len(blocks) != 2 {
		t.Fatalf("the section has %d blocks, want the code and its output", len(blocks))
	}
	code := strings.Replace(read(t, "test/integration/manual/testdata/readme.go"), "// README\n", blocks[0], 1)
	return program{name: "README-message", files: map[string]string{"main.go": code}, prints: blocks[1]}
}

// The example's own test checks its output.
func TestTheREADMEShowsTheTraceOfTheExample(t *testing.T) {
	t.Parallel()
	const span = `(?m)^( *\S+(?: \S+)?)` // without the explanation that follows it
	shown := matches(span, matches("(?s)```text\n(.*?)```", section(t, "README.md", "A trace"))[0])
	_, output, _ := strings.Cut(read(t, "examples/tracing/main_test.go"), "// Output:\n")
	printed := matches(`(?m)^\t// (.*)$`, output)
	if twice := slices.Repeat(shown, 2); !slices.Equal(printed, twice) {
		t.Errorf("the README shows %q, but two runs of the example print %q", shown, printed)
	}
}
