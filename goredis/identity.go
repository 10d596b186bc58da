package goredis

import (
	"context"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/internal/adapter"
	"github.com/go-nearcache/nearcache/localcache"
)

// L1 may store a reply only if it comes from the server and the database of the tracking connection. go-redis chooses the connection, so each fill asks for the server's
// run ID in the same round trip. In a cluster, the address of the node identifies the server.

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
	if p.info != nil {
		batch = append(batch, p.info)
	} else {
		batch = append(batch, p.role)
	}
	if p.database != nil {
		batch = append(batch, p.database)
	}
	return batch
}

// judge reports whether a proof shows the tracked server and database. If the exchange verifies the client, that makes it trusted.
func (h *hook) judge(p proof, verifies bool) (tracked bool) {
	if h.cluster {
		if verifies && h.cache.IsCluster() {
			h.trusted.Store(true)
		}
		return h.trusted.Load()
	}
	if p.info == nil && p.role == nil {
		return false
	}
	server, certain := h.sameServer(p)
	if verifies && p.info == nil && h.dialsElsewhere() {
		server = false
	}
	database := true
	if p.database != nil {
		if info, err := p.database.Result(); err == nil {
			database = strings.Contains(info, " db="+strconv.Itoa(h.cache.Database())+" ")
		} else {
			database = adapter.IsRefusal(err) && !h.family.selects.Load()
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
		h.warn("its client reads another server or database than the nearcache client: open that with the same address and SelectDB")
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
