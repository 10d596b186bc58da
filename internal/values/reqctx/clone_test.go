package reqctx

import (
	"net/netip"
	"testing"

	"github.com/redis/rueidis"
)

func TestCloneCopiesEveryString(t *testing.T) {
	t.Parallel()
	type name string
	type key struct {
		Name    name
		Address netip.Addr
		hidden  struct{ parts [2]string }
	}
	keyOf := func(text string) key {
		k := key{Name: name(text), Address: netip.MustParseAddr("fe80::1%zone")}
		k.hidden.parts[1] = text
		return k
	}
	buffer := []byte("aa")
	cloned := Clone(keyOf(rueidis.BinaryString(buffer)))
	copy(buffer, "bb")
	if want := keyOf("aa"); cloned != want {
		t.Errorf("the key is %+v, want %+v", cloned, want)
	}
}
