package memory_test

import (
	"strconv"
	"testing"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
)

// Removals move other keys between slots, and shrink the indexes.
func TestScanFindsEveryKeyThatStays(t *testing.T) {
	const keys = 35_000
	server := memory.New()
	defer server.Close()
	do := func(name string, args ...string) any {
		reply, err := server.Do(name, args...)
		if err != nil {
			t.Fatal(err)
		}
		return reply
	}
	for i := range keys {
		do("SET", strconv.Itoa(i), "v")
	}
	found := make(map[any]bool)
	for step, cursor := 1, "0"; step == 1 || cursor != "0"; step++ {
		reply := do("SCAN", cursor).([]any)
		cursor = reply[0].(string)
		for _, key := range reply[1].([]any) {
			found[key] = true
		}
		for i := step; i < keys && step < 4; i += 4 {
			do("DEL", strconv.Itoa(i))
		}
	}
	for i := 0; i < keys; i += 4 {
		if !found[strconv.Itoa(i)] {
			t.Fatalf("the scan has missed the key %d", i)
		}
	}
}
