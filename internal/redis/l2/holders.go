package l2

import (
	"bytes"
	"context"
	"maps"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// Holders tells the lease of a slow node from that of a dead one.
//
// A lease is its holder's first sign of life. While a cache has older leases, the holder keeps one alive key under the
// cache's prefix. The lease itself keeps its TTL, because lua.Replace dates a load by it.
//
// The random text of a lease is followed by four fields, each after a period. Other releases treat them as more random text.
//
//  1. The ID of the node.
//  2. The length of the cache's prefix. The alive key is that prefix, AliveSuffix and the ID.
//  3. The number of keys in the loader call.
//  4. The TTL of the new lease, in milliseconds.
type Holders struct {
	store *Store
	id    string

	mu     sync.Mutex
	checks map[string]*aliveCheck // by alive key
}

const (
	// AliveSuffix follows the cache's prefix in an alive key.
	AliveSuffix = ReservedPrefix + "alive\x00"

	// AliveInterval is how often a holder writes its alive key. Redis pushes each write to all nodes.
	AliveInterval = 200 * time.Millisecond

	// silentAfter is how long a sign of life counts. It allows for one late write.
	silentAfter = 500 * time.Millisecond

	holderIDLength = 12
)

// NewLease returns a marker for one of the keys of a loader call, in the cache with the given prefix.
func (h *Holders) NewLease(prefix string, keys int, ttl time.Duration, traceParent string) string {
	holder := "." + h.id + "." + strconv.Itoa(len(prefix)) + "." + strconv.Itoa(keys) + "." + milliseconds(ttl)
	return newMarker(leasePrefix, holder, traceParent)
}

// KeepAlive writes this node's alive key. The caller has begun Work.
func (h *Holders) KeepAlive(ctx context.Context, prefix string) {
	// After a failure, other nodes may load for themselves.
	_ = h.store.Put(ctx, prefix+AliveSuffix+h.id, nil, silentAfter, func(error) {})
}

// A Holder is what a lease says about its load.
type Holder struct {
	Keys int // of the loader call

	aliveKey string // empty if the lease names no holder, as those of older releases do
	leaseTTL time.Duration
}

// Named reports whether the lease names its holder, and so whether silence means anything.
func (h Holder) Named() bool { return h.aliveKey != "" }

// HolderOf reads the lease in a key.
func HolderOf(key string, lease []byte) Holder {
	text, _, _ := bytes.Cut(bytes.TrimPrefix(lease, []byte(leasePrefix)), []byte{0})
	fields := strings.Split(string(text), ".")
	if len(fields) < 5 {
		return Holder{}
	}
	var numbers [3]int
	for i := range numbers {
		n, err := strconv.Atoi(fields[2+i])
		if err != nil || n < 0 {
			return Holder{}
		}
		numbers[i] = n
	}
	prefixLength, keys, ttl := numbers[0], numbers[1], numbers[2]
	if prefixLength > len(key) {
		return Holder{}
	}
	return Holder{Keys: keys, aliveKey: key[:prefixLength] + AliveSuffix + fields[1], leaseTTL: TTL(int64(ttl))}
}

// An aliveCheck is one read of an alive key, which all waiting loads share.
type aliveCheck struct {
	done   chan struct{} // closed when the other fields are set
	silent bool
	until  localcache.Instant
}

// Silent reports whether the holder of the lease in a reply has stopped giving signs of life, and until when that
// answer holds. It may ask Redis. If Redis does not answer, the holder could not store its result either.
func (h *Holders) Silent(ctx context.Context, holder Holder, lease *Reply) (silent bool, until localcache.Instant) {
	if !holder.Named() || lease.TTL == NoExpiry {
		return true, localcache.Never
	}
	leased := lease.Fetched.Add(lease.TTL - holder.leaseTTL)
	if young := leased.Add(silentAfter); localcache.Now() < young {
		return false, young
	}
	check, isNew := h.checkOf(holder.aliveKey)
	if isNew {
		h.run(ctx, holder.aliveKey, check)
	}
	<-check.done
	return check.silent, check.until
}

// checkOf returns the running or current check of an alive key, or else a new one for the caller to run.
func (h *Holders) checkOf(key string) (check *aliveCheck, isNew bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if check := h.checks[key]; check != nil && !check.outdated() {
		return check, false
	}
	maps.DeleteFunc(h.checks, func(_ string, c *aliveCheck) bool { return c.outdated() })
	check = &aliveCheck{done: make(chan struct{})}
	lists.Put(&h.checks, key, check)
	return check, true
}

func (c *aliveCheck) outdated() bool {
	select {
	case <-c.done:
		return localcache.Now() >= c.until
	default:
		return false
	}
}

func (h *Holders) run(ctx context.Context, key string, check *aliveCheck) {
	defer close(check.done)
	ctx, cancel := background.WithTimeout(ctx, silentAfter)
	defer cancel()
	left, err := h.store.Leases.remainingTTL(ctx, key)
	check.silent = err != nil || left <= 0
	if check.silent {
		left = AliveInterval
	}
	check.until = localcache.Now().Add(left)
}
