package goredis

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/internal/adapter"
)

// go-redis can move to another primary while the tracked one keeps running: after SENTINEL FAILOVER, or when a name moves. It moves only by opening a connection.
// So each new connection is identified before its first command, by its run ID or else by its peer address. A client that only hits opens none by itself.
// The witness makes it send a command at each heartbeat.

// failoverAddress is Options.Addr of the clients of redis.NewFailoverClient.
const failoverAddress = "FailoverClient"

// check implements the check of adapter.Witness. It passes no other hook.
func (h *hook) check(ctx context.Context) (tracked, gone bool) {
	if h.closed.Load() || !h.trusted.Load() {
		return false, true
	}
	p := h.askIdentity(ctx, false)
	batch := p.appendTo(nil)
	err := h.first.Load().nextPipeline(ctx, batch)
	if err != nil && firstError(batch) == nil { // nothing was sent
		return false, errors.Is(err, redis.ErrClosed)
	}
	return h.judge(ctx, p, false), errors.Is(err, redis.ErrClosed)
}

// runID returns the run ID of the tracked server, or "" if the client cannot compare it.
func (h *hook) runID() string {
	if h.lacksInfo.Load() {
		return ""
	}
	return h.cache.RunID()
}

// follows reports whether L1 may answer the client, and its witness decides when.
func (h *hook) follows() bool { return h.trusted.Load() && !h.cluster && !h.closed.Load() }

// identifyConnection asks a new connection for its run ID, after HELLO. An error means that the connection is unusable.
func (c *chain) identifyConnection(ctx context.Context) error {
	if !c.follows() || !c.witness.Checking() {
		return nil
	}
	run := c.runID()
	if run == "" {
		return nil
	}
	info := redis.NewStringCmd(ctx, "info", "server")
	if err := c.next(ctx, info); isReply(err) {
		return nil
	} else if err != nil {
		return err
	}
	if adapter.InfoField(info.Val(), "run_id") != run {
		c.witness.Doubt()
	}
	return nil
}

// DialHook implements redis.Hook.
func (h *hook) DialHook(next redis.DialHook) redis.DialHook {
	if h.node != nil {
		return h.siblings.reloadOnFailure(next)
	}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := next(ctx, network, address)
		if err == nil && conn != nil && !h.closed.Load() {
			h.notePeer(fmt.Sprint(conn.RemoteAddr()))
		}
		return conn, err
	}
}

// notePeer takes the peer address of a new connection as a sign of a move, wherever identifyConnection cannot tell.
func (h *hook) notePeer(address string) {
	if address == h.cache.Peer() {
		return
	}
	h.family.otherPeer.Store(&address)
	clients, several := h.family.all()
	for _, client := range clients {
		if client.follows() && (several || client.runID() == "") {
			client.witness.Doubt()
		}
	}
}

// dialsElsewhere reports whether a client of NewHook may be connected to another server, as far as peer addresses tell.
func (h *hook) dialsElsewhere() bool {
	other := h.family.otherPeer.Load()
	return other != nil && *other != h.cache.Peer()
}
