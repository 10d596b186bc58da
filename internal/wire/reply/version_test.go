package reply

import "testing"

func TestAtLeast(t *testing.T) {
	for version, want := range map[string]bool{
		"8.10.0": true, "8.12.2": true, "9.0.0": true, "8.10": true, "8.8.0": false, "7.12.0": false, "": false, "v9": false,
	} {
		if got := AtLeast(version, 8, 10); got != want {
			t.Errorf("%q: got %t, want %t", version, got, want)
		}
	}
}
