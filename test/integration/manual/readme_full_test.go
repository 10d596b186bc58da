//go:build full

package manual_test

import (
	"fmt"
	"strings"
	"testing"
)

// readmeProgram inserts the README's lines for messages and traces into testdata/readme.go, which checks their effect.
func readmeProgram(t *testing.T) program {
	t.Helper()
	source := read(t, "test/integration/manual/testdata/readme.go")
	blocks := matches("(?s)```go\n(.*?)```", section(t, "README.md", "Messages and traces"))
	if places := strings.Count(source, "// README block "); places != len(blocks) {
		t.Fatalf("the README has %d blocks, and testdata/readme.go has places for %d", len(blocks), places)
	}
	for i, block := range blocks {
		source = strings.Replace(source, fmt.Sprintf("// README block %d\n", i+1), block, 1)
	}
	return program{name: "README-messages", files: map[string]string{"main.go": source}}
}
