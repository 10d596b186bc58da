package touch

import (
	"fmt"
	"testing"

	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

func TestOnlyLargeBuffersOfAFullServerDisplaceData(t *testing.T) {
	for memory, want := range map[[3]int]bool{{100, 99, 30}: true, {100, 99, 10}: false, {100, 50, 30}: false, {0, 99, 90}: false} {
		info := fmt.Sprintf("# Memory\r\nmaxmemory:%d\r\nused_memory:%d\r\nmem_clients_normal:%d\r\n", memory[0], memory[1], memory[2])
		if got := buffersDisplaceData(reply.Info(info)); got != want {
			t.Errorf("%q: %v", info, got)
		}
	}
}
