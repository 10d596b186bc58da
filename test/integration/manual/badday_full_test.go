//go:build full

package manual_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestBadDays(t *testing.T) {
	testBadDays(t, "folder_test.go", "runDays", onFiles, declaration(t, "docs/keys.md", "func newTenantUsers("),
		declaration(t, "docs/calls.md", "type Login "), declaration(t, "docs/reads.md", "const "))
}

// scripts/test-full leaves this test to the nightly run, because of its name.
func TestBadDaysOnDatabases(t *testing.T) {
	testBadDays(t, "sql_test.go", "runDaysWithPool", onDatabases,
		declaration(t, "docs/keys.md", "func newOrders("), declaration(t, "docs/guide.md", "func serveUser("),
		declaration(t, "docs/reads.md", "const "))
}

// testBadDays appends the writing blocks for some sources to a file in testdata/badday, and runs their recipes.
// runner names the function that runs them. more has further code that the recipes need.
func testBadDays(t *testing.T, file, runner string, sources []string, more ...string) {
	const folder = "test/integration/manual/testdata/badday/"
	parts := append([]string{read(t, folder+file)}, more...)
	// For each source, recipes has the elements of a map literal. examples/recipes has the code of "reloading".
	recipes := map[string]string{"folder": `"reloading": reloading, `}
	for _, block := range writingBlocks {
		if !slices.ContainsFunc(block.sources, func(source string) bool { return slices.Contains(sources, source) }) {
			continue
		}
		parts = append(parts, block.declarations(t))
		for _, source := range block.sources {
			for _, name := range block.recipes {
				recipes[source] += fmt.Sprintf("%q: %[1]s, ", name)
			}
		}
	}
	for _, source := range sources {
		const test = "func Test_%s(t *testing.T) { %s(t, %[1]s(t), map[string]func(*world) recipe{%[3]s}) }"
		parts = append(parts, fmt.Sprintf(test, source, runner, recipes[source]))
	}
	testPackage(t, map[string]string{"days_test.go": read(t, folder+"days_test.go"), file: strings.Join(parts, "\n")})
}

// declaration returns the Go block of a page that begins with a text.
func declaration(t *testing.T, page, beginning string) string {
	t.Helper()
	for _, code := range matches("(?s)```go\n(.*?)```", read(t, page)) {
		if strings.HasPrefix(code, beginning) {
			return code
		}
	}
	t.Fatalf("no block of %s begins with %q", page, beginning)
	return ""
}

// declarations returns the block as top-level code.
func (b writingBlock) declarations(t *testing.T) string {
	t.Helper()
	code := b.code(t)
	if b.wrapper == "" {
		return code
	}
	return "func " + b.wrapper + " {\n" + code + usesOfVariables(t, code) + "return\n}\n"
}
