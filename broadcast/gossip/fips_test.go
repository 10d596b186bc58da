package gossip_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/hashicorp/memberlist"

	"github.com/go-nearcache/nearcache/broadcast/gossip"
)

// The node would start, and never join. The mode is fixed when a process starts.
func TestKeyringInFIPSOnlyMode(t *testing.T) {
	const mode = "fips140=only"
	if os.Getenv("GODEBUG") != mode {
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestKeyringInFIPSOnlyMode$")
		child.Env = append(os.Environ(), "GODEBUG="+mode)
		output, err := child.CombinedOutput()
		if err != nil {
			t.Errorf("%v: %s", err, output)
		}
		return
	}
	ring, err := memberlist.NewKeyring(nil, []byte("0123456789abcdef"))
	if err != nil {
		t.Fatal(err)
	}
	_, err = gossip.New(gossip.Options{Bind: "127.0.0.1:0", Keyring: ring})
	if err == nil || !strings.Contains(err.Error(), mode) {
		t.Errorf("New returned %v, want a refusal that names the mode", err)
	}
}
