//go:build full

package read_test

import (
	"testing"
)

// TestMatrixOfAllOptions has the combinations that TestMatrixOfOptions leaves out.
func TestMatrixOfAllOptions(t *testing.T) {
	t.Parallel()
	testOptions(t, func(set, all int) bool { return !isFewOrMost(set, all) })
}
