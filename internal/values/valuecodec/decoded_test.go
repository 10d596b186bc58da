package valuecodec

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/values/erased"
)

// encodeLoaded is EncodeLoaded for an item that L1 has not held.
func encodeLoaded(c *Codec, value *erased.Value) ([]byte, error) {
	loaded := Decoded{Value: *value}
	data, err := c.EncodeLoaded("k", &loaded, Decoded{})
	*value = loaded.Value
	return data, err
}

func TestLoadTakesTheFormerValueOnlyIfNothingIsLost(t *testing.T) {
	c, _ := defaultCodec[string]()
	former, err := c.DecodeChanged([]byte(`"a\ufffd"`), Decoded{})
	if err != nil {
		t.Fatal(err)
	}
	loaded := Decoded{Value: erased.Of(new("a\xff"))} // JSON writes the same bytes for it
	_, err = c.EncodeLoaded("k", &loaded, former)
	if got := erased.As[string](loaded.Value); !IsLoss(err) || got != "a\xff" || loaded.Digest != 0 {
		t.Errorf("got %q with the digest %x, and %v", got, loaded.Digest, err)
	}
}
