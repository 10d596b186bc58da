package inflight

import (
	"testing"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/localcache"
)

// twoKeys returns the hashes of two different keys.
func twoKeys(t *testing.T) (a, b localcache.Key) {
	t.Helper()
	local, err := localcache.New(localcache.Options{MaxBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer local.Close()
	view := localcache.NewView[string](local, "test")
	return view.Key("a"), view.Key("b")
}

func TestOneLoadPerKey(t *testing.T) {
	a, b := twoKeys(t)
	var loads Loads[int]
	first, _ := loads.Claim(a, trace.SpanContext{}, 0)
	if running, claimed := loads.Claim(a, trace.SpanContext{}, 0); claimed || running != first {
		t.Error("a key was claimed twice")
	}
	if _, claimed := loads.Claim(b, trace.SpanContext{}, 0); !claimed {
		t.Error("a claim blocks another key")
	}
	loads.Release(first)
	second, claimed := loads.Claim(a, trace.SpanContext{}, 0)
	loads.Release(first)
	loads.Release(nil)
	if !claimed || loads.Running(a) != second || !closed(first.Done) || closed(second.Done) {
		t.Error("Release must end its own claim and no other")
	}
}
