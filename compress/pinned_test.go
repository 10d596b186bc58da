package compress_test

import (
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/compress"
)

// Commit 579bca48 stored these bytes in Redis, with the codec below. Never edit them to make the test pass.
func TestReleasedValuesDecode(t *testing.T) {
	codec, err := compress.Zstd(nearcache.JSON[string](), compress.Options{})
	if err != nil {
		t.Fatal(err)
	}
	for stored, want := range map[string]string{
		"\"short\"": "short",
		"(\xb5/\xfdd\x8a\x12}\x00\x008\"long \"\x01T\x06\x030\x80\x83\u055e\u05bd": strings.Repeat("long ", 1000),
	} {
		if got, err := codec.Decode([]byte(stored)); err != nil || got != want {
			t.Errorf("%q decodes to %.20q, %v; want %.20q", stored, got, err, want)
		}
	}
}

// Commit 36b63958 stored these bytes for a loaded value. Its stamp is in a frame that the codec must skip.
func TestStampedValueDecodes(t *testing.T) {
	codec, err := compress.Zstd(nearcache.JSON[string](), compress.Options{})
	if err != nil {
		t.Fatal(err)
	}
	const stored = "(\xb5/\xfdd\x8a\x12}\x00\x008\"long \"\x01T\x06\x030\x80\x83\u055e\u05bd" +
		"P*M\x18\x1c\x00\x00\x00             \r\r\t \r\t\t\t\r\r \r\n\n\t"
	if got, err := codec.Decode([]byte(stored)); err != nil || got != strings.Repeat("long ", 1000) {
		t.Errorf("got %.20q, %v", got, err)
	}
}
