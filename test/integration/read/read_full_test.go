//go:build full

package read_test

import (
	"testing"
)

// Each call hashes or copies the key, which takes seconds with the race detector.
func TestKeysThatAreTooLong(t *testing.T) {
	t.Parallel()
	refusesKey(t, tooLong(t), "512 MB", "536870913")
}
