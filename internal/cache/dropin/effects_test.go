package dropin

import "testing"

// A read may be sent again after an outage or a failover. PUBLISH changes no key, but must not be repeated.
func TestPublishIsNoRead(t *testing.T) {
	for _, name := range []string{"publish", "SPUBLISH"} {
		var e Effects
		if e.Add([]string{name, "user:events", "user:1"}, []string{"user:"}); e.ReadsValues() || len(e.Keys()) > 0 {
			t.Errorf("%s reads: %v, and names the keys %q", name, e.ReadsValues(), e.Keys())
		}
	}
}
