package replica

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/wire/topology"
	"github.com/go-nearcache/nearcache/localcache"
)

// A push carries only a key's name, so the name holds the whole replication heartbeat. Do not change the format,
// because nodes of all releases read the heartbeats of one writer.
const (
	KeyPrefix       = "nearcache:beat" // begins the keys of heartbeats and of the writer's lease; the ACL must allow it
	leasePrefix     = KeyPrefix + "."  // followed by the address and the run ID of the replica
	HeartbeatPrefix = KeyPrefix + ":"  // followed by the address of the replica, a colon and the heartbeat

	runIDLength    = 16 // the characters of a run ID that a heartbeat includes: enough to tell servers apart
	checksumLength = 16
)

// HeartbeatsOf returns the key prefix of the replication heartbeats for the replica at an address.
func HeartbeatsOf(address string) string { return HeartbeatPrefix + address + ":" }

// A Heartbeat is a replication heartbeat. Its times are on the writer's monotonic clock.
type Heartbeat struct {
	replica string // the run ID of the replica whose followers it serves
	primary string // the run ID of the server that executed it
	history string // the primary's replication ID, which changes with each promotion
	term    string // a random ID for one node's period as the writer
	number  int64
	sent    localcache.Instant // when the writer sent the heartbeat, or slightly earlier
	acked   int64              // the number of the last heartbeat that the writer has received; 0 for none
	ackedAt localcache.Instant // when the writer received that heartbeat
	slots   string             // the checksum of the primary's slots, at sent or later; "" outside a cluster
}

// ParseHeartbeat parses a heartbeat's key without its prefix: the fields of Heartbeat in order, separated by colons.
// Times are in microseconds. In a cluster, a hash tag follows the replica's run ID, and the checksum comes last.
func ParseHeartbeat(name string) (h Heartbeat, ok bool) {
	parts, slots := strings.Split(name, ":"), ""
	if len(parts) == 9 && len(parts[8]) == checksumLength {
		parts, slots = parts[:8], parts[8]
	}
	if len(parts) != 8 {
		return h, false
	}
	replica, _, _ := strings.Cut(parts[0], "{")
	var numbers [4]int64
	for i := range numbers {
		var err error
		if numbers[i], err = strconv.ParseInt(parts[4+i], 10, 64); err != nil || numbers[i] < 0 {
			return h, false
		}
	}
	h = Heartbeat{replica, parts[1], parts[2], parts[3], numbers[0], fromMicros(numbers[1]), numbers[2], fromMicros(numbers[3]), slots}
	return h, h.replica != "" && h.primary != "" && h.history != "" && h.term != ""
}

// suffix returns the part of a heartbeat's key that follows the replication ID. lua.Heartbeat inserts that ID on the
// server.
func (h *Heartbeat) suffix() string {
	// Round ackedAt up, whereas sent is rounded down. A watermark computed from them is then never too late.
	ackedAt := h.ackedAt.Add(time.Microsecond - 1)
	name := fmt.Sprintf("%s:%d:%d:%d:%d", h.term, h.number, micros(h.sent), h.acked, micros(ackedAt))
	if h.slots != "" {
		name += ":" + h.slots
	}
	return name
}

func micros(i localcache.Instant) int64 { return time.Duration(i).Microseconds() }
func fromMicros(n int64) localcache.Instant {
	return localcache.Instant(time.Duration(n) * time.Microsecond)
}
func shortRunID(id string) string { return id[:min(len(id), runIDLength)] }

// checksum returns a short hash of the primary's slots. Heartbeats carry it, because a replica's tracking connection
// does not report slot moves.
func checksum(slots *topology.SlotSet) string {
	words := make([]byte, 0, 8*len(slots))
	for _, word := range slots {
		words = binary.LittleEndian.AppendUint64(words, word)
	}
	hash := sha256.Sum256(words)
	return hex.EncodeToString(hash[:checksumLength/2])
}
