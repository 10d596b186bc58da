//go:build full

package manual_test

import (
	"strings"
	"testing"
)

// TestRollouts follows the manual's steps for changing a running fleet, with the code blocks that those steps use.
func TestRollouts(t *testing.T) {
	const folder = "test/integration/manual/testdata/rollouts/"
	imports, version, _ := strings.Cut(declaration(t, "docs/secrets.md", "import ("), "\n)\n")
	blocks := []string{
		withImports(read(t, folder+"blocks.go"), imports+"\n)\n"),
		version,
		declaration(t, "docs/secrets.md", "// encrypted "),
		declaration(t, "docs/secrets.md", "// withFallback "),
		declaration(t, "docs/secrets.md", "func openLocalClient("),
		declaration(t, "docs/removing.md", "func emptyUsers("),
	}
	files := map[string]string{"blocks.go": strings.Join(blocks, "\n")}
	for _, name := range []string{"expiry_test.go", "fleet_test.go", "keys_test.go", "local_test.go", "migration_test.go"} {
		files[name] = read(t, folder+name)
	}
	testPackage(t, files)
}
