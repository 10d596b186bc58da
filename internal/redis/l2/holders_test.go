package l2

import (
	"testing"
	"time"
)

const traceParent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"

func TestALeaseNamesItsHolder(t *testing.T) {
	t.Parallel()
	holders := Holders{id: "NODE"}
	lease := []byte(holders.NewLease("a.b:", 500, 6*time.Second, traceParent))
	want := Holder{Keys: 500, aliveKey: "a.b:" + AliveSuffix + "NODE", leaseTTL: 6 * time.Second}
	if got := HolderOf("a.b:42", lease); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if !isLease(lease) || IsWriteMarker(lease) || LeaseTrace(lease) != traceParent {
		t.Errorf("the holder hides the kind or the trace of %q", lease)
	}
}

func TestALeaseWithoutAHolderIsSilent(t *testing.T) {
	t.Parallel()
	for name, lease := range map[string]string{
		"no holder":         "\x00nearcache\x00lease\x00JBSWY3DPEHPK3PXPJBSWY3DPEH",
		"with a trace":      "\x00nearcache\x00lease\x00JBSWY3DPEHPK3PXPJBSWY3DPEH\x00a.b.1.2.3",
		"too long a prefix": leasePrefix + "R.NODE.99.1.6000",
		"a negative number": leasePrefix + "R.NODE.-1.1.6000",
		"no number":         leasePrefix + "R.NODE.1.x.6000",
	} {
		holder := HolderOf("a:1", []byte(lease))
		if silent, _ := new(Holders).Silent(t.Context(), holder, &Reply{TTL: time.Second}); !silent {
			t.Errorf("%s: the holder %+v is not silent", name, holder)
		}
	}
}
