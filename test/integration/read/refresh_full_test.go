//go:build full

package read_test

import (
	"testing"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestRefreshesOf10000ItemsAreBatched(t *testing.T) {
	Virtual(t, func(t *testing.T) { refreshesInBatches(t, 10_000) })
}
