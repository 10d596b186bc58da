package write_test

import (
	"context"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// allocatedBy returns the bytes that the process allocates during a call, after an earlier one has opened connections.
// Its test must not run in parallel, and needs a real server, because the in-memory one allocates too.
func allocatedBy(t *testing.T, call func() error) uint64 {
	t.Helper()
	Check(t, call())
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	Check(t, call())
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

func TestSetCopiesItsValueOnce(t *testing.T) {
	const size = 8 << 20
	server, text := StartRedis(t), strings.Repeat("x", size)
	data := []byte(text)
	for name, version := range map[string]string{"without a header": "", "with a header": "2"} {
		t.Run(name, func(t *testing.T) {
			client := Open(t, OptionsFor(server))
			texts := NewCache(t, client, nearcache.Config[string]{
				Name: "texts", Prefix: Prefix + "texts:", Codec: nearcache.String(), Version: version,
			})
			blobs := NewCache(t, client, nearcache.Config[[]byte]{
				Name: "blobs", Prefix: Prefix + "blobs:", Codec: nearcache.Bytes(), Version: version,
			})
			for codec, set := range map[string]func() error{
				"String": func() error { return texts.Set(t.Context(), "k", text) },
				"Bytes":  func() error { return blobs.Set(t.Context(), "k", data) },
			} {
				if copies := allocatedBy(t, set) / size; copies != 1 {
					t.Errorf("Set with %s made %d copies of the value, want 1", codec, copies)
				}
			}
		})
	}
}

// Some frameworks make strings from a buffer that they reuse.
func TestLoadedStringDoesNotShareItsLoadersMemory(t *testing.T) {
	for _, text := range []string{"loaded", ""} {
		RunVirtual(t, "text "+text, func(t *testing.T) {
			server, buffer := StartMemory(t), []byte(text)
			load := func(context.Context, string) (string, error) { return rueidis.BinaryString(buffer), nil }
			got := Get(t, StringCache(t, Open(t, OptionsFor(server)), load), "k")
			clear(buffer)
			time.Sleep(time.Second) // the store ends
			if stored, ok := Stored(t, server, Prefix+"k"); got != text || stored != text || !ok {
				t.Errorf("the reader has %q, and Redis has %q, %v; want %q", got, stored, ok, text)
			}
		})
	}
}
