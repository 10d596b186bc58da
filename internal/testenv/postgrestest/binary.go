package postgrestest

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
)

// BinaryVariable names the environment variable that holds the path of postgres.
const BinaryVariable = "NEARCACHE_POSTGRES"

// ErrNoBinary is returned when postgres is not found. The error that wraps it names the command that installs it.
var ErrNoBinary = errors.New("postgrestest: PostgreSQL is not installed")

// folders are where packages put the binaries of a server. Most of them are on nobody's PATH.
var folders = []string{"/usr/lib/postgresql/*/bin", "/usr/libexec/postgresql*", "/opt/homebrew/opt/postgresql*/bin", "/usr/local/opt/postgresql*/bin"}

// binaryFolder returns the folder that holds postgres and initdb: the newest version of those installed.
func binaryFolder() (string, error) {
	if named := os.Getenv(BinaryVariable); named != "" {
		return filepath.Dir(named), nil
	}
	var found []string
	for _, pattern := range folders {
		matches, _ := filepath.Glob(filepath.Join(pattern, "postgres")) // the only error is a malformed pattern
		found = append(found, matches...)
	}
	if len(found) > 0 {
		return filepath.Dir(slices.Max(found)), nil
	}
	path, err := exec.LookPath("postgres")
	if err != nil {
		return "", fmt.Errorf("%w: run scripts/install postgres, or set %s to the path of one: %w", ErrNoBinary, BinaryVariable, err)
	}
	return filepath.Dir(path), nil
}
