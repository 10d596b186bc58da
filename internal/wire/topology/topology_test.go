package topology_test

import (
	"slices"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/testenv/ports"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/internal/wire/topology"
	"github.com/go-nearcache/nearcache/tracking"
)

func TestUnknownAddressIsDecidedByItsFirstReply(t *testing.T) {
	t.Parallel()
	for address, want := range map[string]topology.Kind{ports.ForTest(t).Addr(): topology.Unknown, redistest.Start(t, redistest.Config{}).Addr(): topology.Name} {
		source := topology.New(topology.Options{Redis: rueidis.ClientOption{InitAddress: []string{address}}, Timeout: time.Minute})
		view, err := source.Discover(t.Context(), nil)
		found := slices.Equal(topology.Primaries(view), []tracking.Node{{Address: address}})
		if source.Kind() != want || found != (want == topology.Name) || found != (err == nil) {
			t.Errorf("kind %d, want %d: %v, %v", source.Kind(), want, view, err)
		}
	}
}

func TestOwnSlots(t *testing.T) {
	t.Parallel()
	ranges := []tracking.SlotRange{{Last: 64, Primary: tracking.Node{ID: "a"}}, {First: 65, Last: tracking.Slots - 1, Primary: tracking.Node{ID: "b"}}}
	a, all := topology.OwnSlots(tracking.Topology{Self: "a", Slots: ranges}), topology.OwnSlots(tracking.Topology{Self: "b", Slots: ranges})
	if !a.Has(64) || a.Has(65) || all.Full() || all.Contains(a) {
		t.Error("a node has slots of the other")
	}
	if all.Merge(a); !all.Full() || !all.Contains(a) {
		t.Error("the two nodes do not cover all slots")
	}
}

func TestBusyServerDecidesNothing(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Settings: []string{"cluster-enabled yes", "lua-time-limit 1"}})
	server.Do(t, "CLUSTER", "ADDSLOTS", "0")
	looping, operator, ended := server.Client(t), server.Client(t), make(chan error, 1)
	go func() {
		ended <- looping.Do(t.Context(), looping.B().Eval().Script("while true do end").Numkeys(0).Build()).Error()
	}()
	server.AwaitBusy(t)
	source := topology.New(topology.Options{Redis: rueidis.ClientOption{InitAddress: []string{server.Addr()}}, Timeout: time.Minute})
	if _, err := source.Discover(t.Context(), nil); !reply.IsBusy(err) || source.Kind() != topology.Unknown {
		t.Errorf("during the script: kind %d, %v", source.Kind(), err)
	}
	testutil.Check(t, operator.Do(t.Context(), operator.B().ScriptKill().Build()).Error())
	<-ended //nolint:errcheck // the script was killed
	if _, err := source.Discover(t.Context(), nil); err != nil || source.Kind() != topology.Cluster {
		t.Errorf("after the script: kind %d, %v", source.Kind(), err)
	}
}
