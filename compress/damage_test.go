package compress_test

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/compress"
)

// magic begins a frame. The tests leave it intact, because other bytes count as an uncompressed value.
const magic = "\x28\xb5\x2f\xfd"

// sampleFrame returns a frame whose block has Huffman and FSE tables, and its content.
func sampleFrame(t *testing.T) (c nearcache.Codec[[]byte], frame, plain []byte) {
	t.Helper()
	c = codec(t, compress.Options{MaxBytes: 1 << 20})
	for i := range 100 {
		plain = fmt.Appendf(plain, `{"id":%d,"name":"user %d"},`, i, i*i)
	}
	frame, err := c.Encode(plain)
	if err != nil {
		t.Fatal(err)
	}
	return c, frame, plain
}

// A frame has a checksum, so no damage may give another value. A few bits, such as the window's size, do not affect it.
func TestDamagedBitGivesAnErrorOrTheSameValue(t *testing.T) {
	t.Parallel()
	c, frame, plain := sampleFrame(t)
	for at := len(magic); at < len(frame); at++ {
		for bit := range 8 {
			damaged := slices.Clone(frame)
			damaged[at] ^= 1 << bit
			if back, err := c.Decode(damaged); err == nil && !bytes.Equal(back, plain) {
				t.Errorf("a change of bit %d in byte %d gives another value", bit, at)
			}
		}
	}
}

func TestOverwrittenPartGivesAnError(t *testing.T) {
	t.Parallel()
	c, frame, _ := sampleFrame(t)
	for at := len(magic); at < len(frame)-8; at++ {
		for _, filler := range []byte{0x00, 0xff} {
			damaged := slices.Replace(slices.Clone(frame), at, at+8, bytes.Repeat([]byte{filler}, 8)...)
			if _, err := c.Decode(damaged); err == nil && !bytes.Equal(damaged, frame) {
				t.Errorf("eight bytes of %#x from byte %d on are accepted", filler, at)
			}
		}
	}
}
