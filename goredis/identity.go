package goredis

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/internal/adapter"
	"github.com/go-nearcache/nearcache/localcache"
)

// L1 may store a reply only if it comes from the server and the database of the tracking connection. go-redis chooses the connection, so each fill asks for the server's
// run ID in the same round trip. In a cluster, the address of the node identifies the server, and a node ID the cluster.

// identity is what a hook knows about where its client's connections lead.
type identity struct {
	recognized atomic.Bool // the kind of client is known, and cluster is set
	cluster    bool

	// trusted says that the client reads the same data as the cache. Until then, L1 answers nothing.
	trusted    atomic.Bool
	nextVerify atomic.Int64 // a localcache.Instant

	lacksInfo, lacksRole atomic.Bool // the server refuses the command

	process    atomic.Pointer[any] // see adapter.Cache.Process
	doubtUntil atomic.Int64        // a localcache.Instant: see needsRole
}

// verifyInterval is the time between two attempts to verify a client that is not trusted.
const verifyInterval = time.Second

func (h *hook) verificationDue() bool {
	now, next := localcache.Now(), h.nextVerify.Load()
	return int64(now) >= next && h.nextVerify.CompareAndSwap(next, int64(now.Add(verifyInterval)))
}

// noteSelect records a SELECT of another database. pooled says that it ran on a connection that other commands use too.
func (h *hook) noteSelect(pooled bool) {
	h.family.selects.Store(true)
	if !pooled {
		return
	}
	hooks := []*hook{h}
	if h.anonymous {
		hooks, _ = h.family.all()
	}
	for _, each := range hooks {
		each.trusted.Store(false)
	}
}

// A proof is the commands that identify a connection. Any of them may be nil.
type proof struct {
	run            string
	info, database *redis.StringCmd
	role           *redis.Cmd

	node  string // in a cluster: the ID of a tracked node, which slots must name
	slots *redis.ClusterSlotsCmd
}

func (h *hook) askIdentity(ctx context.Context, verifies bool) (p proof) {
	if p.run = h.runID(); p.run != "" {
		p.info = redis.NewStringCmd(ctx, "info", "server")
	} else {
		p.role = h.roleCommand(ctx)
	}
	if verifies || h.family.selects.Load() {
		p.database = redis.NewStringCmd(ctx, "client", "info")
	}
	return p
}

func (p proof) appendTo(batch []redis.Cmder) []redis.Cmder {
	switch {
	case p.slots != nil:
		batch = append(batch, p.slots)
	case p.info != nil:
		batch = append(batch, p.info)
	default:
		batch = append(batch, p.role)
	}
	if p.database != nil {
		batch = append(batch, p.database)
	}
	return batch
}

// judge reports whether a proof shows the tracked server and database. If the exchange verifies the client, that makes it trusted.
func (h *hook) judge(ctx context.Context, p proof, verifies bool) (tracked bool) {
	if h.cluster {
		if verifies {
			h.verifyCluster(p)
		}
		return h.trusted.Load()
	}
	if p.info == nil && p.role == nil {
		return false
	}
	server, certain := h.sameServer(p)
	if verifies && p.info == nil && h.single == nil && server {
		server, certain = h.sameAddress(ctx, p.database.Val())
	}
	database := true
	remedy := "its client reads another server or database than the nearcache client: open that with the same address and SelectDB"
	if p.database != nil {
		info, err := p.database.Result()
		database = err == nil && strings.Contains(info, " db="+strconv.Itoa(h.cache.Database())+" ")
		if adapter.IsRefusal(err) {
			database = h.single != nil && !h.family.selects.Load() // Attach has compared Options.DB
			remedy = "it cannot verify the database of its client: grant the ACL permission +client|info"
		}
	}
	tracking := h.cache.Tracking()
	switch tracked = server && database; {
	case !verifies:
		if certain && !server {
			h.doubt()
			h.witness.Doubt()
		}
	case !certain || !tracking.Live || tracking.Degraded:
		return false
	case tracked:
		h.trusted.Store(true)
		h.nextVerify.Store(0)
	default:
		h.warn(remedy)
	}
	return tracked
}

func (h *hook) sameServer(p proof) (same, certain bool) {
	if p.info == nil {
		err := p.role.Err()
		h.noteRoleError(err)
		certain = err == nil || adapter.IsRefusal(err) // a server that does not tell its role counts as a primary
		return certain && !isReplica(p.role.Val()), certain
	}
	info, err := p.info.Result()
	if adapter.IsRefusal(err) {
		h.lacksInfo.Store(true)
	}
	return err == nil && adapter.InfoField(info, "run_id") == p.run, err == nil
}

// sameAddress stands in for the run ID. It compares the addresses that were dialed, and those at which the servers have accepted the connections of both clients.
// Only the latter cover a connection that is older than the hook. info is the go-redis client's reply of CLIENT INFO.
func (h *hook) sameAddress(ctx context.Context, info string) (same, certain bool) {
	if info == "" || h.dialsElsewhere() {
		return false, true
	}
	if !h.cache.Tracking().Live {
		return false, false
	}
	ctx, cancel := context.WithTimeout(ctx, verifyInterval)
	defer cancel()
	own, err := h.cache.SendClientInfo(ctx)
	if adapter.IsRefusal(err) {
		h.warn("it cannot verify the server of its client: grant the nearcache client the ACL permission +client|info")
	}
	return err == nil && serverAddress(own) == serverAddress(info), err == nil
}

// serverAddress returns the field laddr of a reply of CLIENT INFO.
func serverAddress(info string) string {
	_, rest, _ := strings.Cut(info, " laddr=")
	address, _, _ := strings.Cut(rest, " ")
	return address
}

// verifyCluster trusts a client whose cluster has a tracked node.
func (h *hook) verifyCluster(p proof) {
	if p.slots.Err() != nil || p.node == "" {
		return
	}
	for _, slots := range p.slots.Val() {
		if slices.ContainsFunc(slots.Nodes, func(node redis.ClusterNode) bool { return node.ID == p.node }) {
			h.trusted.Store(true)
			return
		}
	}
	h.warn("its client reads another cluster than the nearcache client: open that with the same addresses")
}
