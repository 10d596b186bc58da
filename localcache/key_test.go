package localcache

import "testing"

func TestDerive(t *testing.T) {
	c, err := New(Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	view := NewView[string](c, "derive")
	seen := make(map[Key]bool)
	for _, name := range []string{"a", "b"} {
		k := view.Key(name)
		seen[k] = true
		for n := range uint64(1000) {
			seen[k.Derive(n+1)] = true
		}
	}
	if len(seen) != 2002 {
		t.Errorf("%d different keys, want 2002", len(seen))
	}
}
