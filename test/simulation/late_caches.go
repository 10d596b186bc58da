package simulation

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
)

// With the option "late caches", the nodes have no Options.Prefixes, so each cache adds its own prefix. A fault of the
// link then makes the node open two further caches: one at once, and one in the middle of its next handshake. Another
// program writes their keys. The other checks do not see these caches.
const (
	latePrefix = "late:"
	// mostLateCaches keeps a node from merging their prefixes, which would cost a reconnect that no event explains.
	mostLateCaches = 12
	lateRounds     = 3
)

// A lateRead is a read with Fresh of a late cache. Redis has held the same value before and after it.
type lateRead struct {
	node       int
	key        string
	at         moment
	held, read string
}

// noteHandshake signals that Redis has got the prefixes of a new tracking connection, which is not live yet.
func (n *node) noteHandshake(command []string) {
	if slices.Contains(command, "TRACKING") && slices.Contains(command, servers.TestPrefix) {
		select {
		case n.handshakes <- struct{}{}:
		default:
		}
	}
}

// startLateCaches starts the caches that accompany a fault.
func (w *world) startLateCaches(s step) {
	losesWrites := s.do == promoteReplica || s.do == restartRedis
	if !w.makesLateCaches || !w.tracks() || !losesWrites && !slices.Contains(networkFaults, s.do) {
		return
	}
	n := w.fleet[s.node]
	w.lateCaches.Go(func() { w.tryLateCache(n) })
	w.lateCaches.Go(func() {
		select {
		case <-n.handshakes:
			w.tryLateCache(n)
		case <-w.ctx.Done():
		}
	})
}

// coverLateCache takes the place of SetUntracked, which needs the list. A prefix that covers an earlier one also
// reopens the tracking connection.
func (w *world) coverLateCache(n *node) {
	prefix, ok := n.nextLatePrefix()
	if !ok || !w.tracks() {
		return
	}
	end := w.beginEvent(untrack, n.id)
	w.openLateCache(n, prefix+"inner:")
	outer := w.openLateCache(n, prefix)
	end()
	w.lateCaches.Go(func() { w.readLateCache(n, outer) })
}

func (w *world) tryLateCache(n *node) {
	if prefix, ok := n.nextLatePrefix(); ok {
		w.readLateCache(n, w.openLateCache(n, prefix))
	}
}

func (n *node) nextLatePrefix() (prefix string, ok bool) {
	count := n.lateCaches.Add(1)
	return fmt.Sprintf("%s%d-%d:", latePrefix, n.id, count), count <= mostLateCaches
}

// openLateCache returns a cache whose name is its prefix, or nil.
func (w *world) openLateCache(n *node, prefix string) *nearcache.Cache[string] {
	c, err := nearcache.New(n.client, nearcache.Config[string]{
		Name: prefix, Prefix: prefix, TTL: nearcache.DefaultTTL, Codec: nearcache.String(),
	})
	if err != nil {
		w.refused(err)
	}
	return c
}

// readLateCache overwrites a key and reads it, at once and again when the node is ready. Each read may fill L1 for the
// next one. A full Redis refuses the writes, and other faults fail the reads.
func (w *world) readLateCache(n *node, c *nearcache.Cache[string]) {
	for round := 0; c != nil && round < 2*lateRounds; round++ {
		for round == lateRounds && !n.client.Health().Ready {
			if background.Pause(w.ctx, 100*ms) != nil {
				return
			}
		}
		key, written := c.Name()+"k", strconv.Itoa(round)
		_, refusal := w.redisServer.Do("SET", key, written, "EX", "3600")
		read, err := c.Get(w.ctx, "k", nearcache.Fresh())
		if held, _ := w.redisServer.Do("GET", key); refusal == nil && err == nil && held == written {
			w.record(func(now moment) { w.h.lateReads = append(w.h.lateReads, lateRead{n.id, key, now, written, read}) })
		}
	}
}

func isLateKey(key string) bool { return strings.HasPrefix(key, latePrefix) }

// checkLateCaches excuses nothing. A loss of writes or a flush cannot bring a value back that it has removed.
func checkLateCaches(h *history) string {
	for _, r := range h.lateReads {
		if r.read != r.held {
			return fmt.Sprintf("at %v, node %d has read %q from %q, and Redis holds %q", r.at.at, r.node, r.read, r.key, r.held)
		}
	}
	return ""
}
