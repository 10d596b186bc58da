package node

import (
	"context"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/peers"
	"github.com/go-nearcache/nearcache/internal/lists"
)

// SetBypass sets the bypass flags of one cache, or of all caches if the name is empty, on every node of the bus.
func (n *Node) SetBypass(ctx context.Context, cache string, flags uint8) error {
	at := time.Now().UnixNano()
	for _, known := range (*listener)(n).Bypasses() {
		at = max(at, known.At+1) // another node's clock may be ahead
	}
	setting := map[string]peers.Bypass{cache: {Bypass: flags, At: at}}
	n.adoptBypasses(setting)
	if n.Peers != nil {
		if err := n.Peers.TellBypasses(ctx, setting); err != nil {
			return fmt.Errorf("nearcache: set bypass: %w", err)
		}
	}
	return nil
}

// adoptBypasses applies the settings that are newer than the known ones.
func (n *Node) adoptBypasses(settings map[string]peers.Bypass) {
	n.registering.Lock()
	defer n.registering.Unlock()
	changed := make(map[string]bool)
	for name, setting := range settings {
		if known, ok := n.bypasses[name]; !ok || setting.After(known) {
			lists.Put(&n.bypasses, name, setting)
			changed[name] = true
		}
	}
	for _, c := range n.Caches() {
		if changed[c.Name] || changed[""] {
			n.applyBypass(c.Name, c.SetBypass)
		}
	}
	for name, d := range n.derived {
		if changed[name] || changed[""] {
			n.applyBypass(name, d.SetBypass)
		}
	}
}

// applyBypass gives a cache the later of its own setting and the general one. The caller holds registering.
func (n *Node) applyBypass(cache string, set func(flags uint8)) {
	setting, named := n.bypasses[cache]
	all, general := n.bypasses[""]
	if general && (!named || all.After(setting)) {
		setting = all
	}
	if named || general {
		set(setting.Bypass)
	}
}
