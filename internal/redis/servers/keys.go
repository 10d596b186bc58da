package servers

import (
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
)

// keyTracked is the protocol in which a tracking connection reports only the keys that were read on it.
// Package send routes those reads.
type keyTracked struct{ tracked }

func (keyTracked) capabilities() Capabilities {
	return Capabilities{SeesOtherWriters: true, RegistersKeys: true, WatchesServers: true}
}

// A keyHandler makes its tracker leave BCAST off, and passes each connection to the server's reads.
type keyHandler struct{ *Tracking }

// ReadOn is called by package tracking.
func (h keyHandler) ReadOn(connection conn.KeyTracking) { h.server.Send.SetKeyTracking(connection) }

// registers implements send.Config.Registers.
func (p *Pool) registers(key string) bool { return lists.UnderOneOf(key, p.wantedPrefixes()) }

// LatestEpoch returns the shard's epoch, or else the one that has ended with the last tracking connection.
func (s *Server) LatestEpoch() uint64 {
	if epoch := s.Shard.Epoch(); epoch != 0 {
		return epoch
	}
	return s.mode.lostEpoch.Load()
}
