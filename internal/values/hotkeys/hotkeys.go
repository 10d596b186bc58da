// Package hotkeys finds the most frequent keys in a large stream of keys, with little memory.
package hotkeys

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/values/keycodec"
)

// room is the sum of counts at which a Counter halves its counts and its sampling rate. The count of a key with 1 % of
// the traffic is then accurate to about 10 %.
const room = 1 << 13

// A Counter counts keys. It is exact until the 8,192nd call of Add. It then halves its counts and samples one call in
// two, later one in four, and so on. The zero Counter is empty. All methods may be called from any goroutine.
type Counter struct {
	halved atomic.Uint64 // how often the counts were halved; Add samples one call in 2^halved

	mu     sync.Mutex
	counts map[string]uint64
	noted  uint64
}

// A Count is the estimated number of times that a key was added.
type Count struct {
	Key   keycodec.Text `json:"key"`
	Count uint64        `json:"count"`
}

// Add counts the key prefix+rest.
func (c *Counter) Add(prefix, rest string) {
	draw := rand.Uint64()
	if !c.takes(draw) {
		return
	}
	key := strings.Clone(prefix + rest) // do not retain a large buffer that the key may point into
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.takes(draw) {
		return // another goroutine has halved the sampling rate meanwhile
	}
	lists.Put(&c.counts, key, c.counts[key]+1)
	if c.noted++; c.noted == room {
		c.halve()
	}
}

func (c *Counter) takes(draw uint64) bool { return draw>>(64-c.halved.Load()) == 0 }

func (c *Counter) halve() {
	c.halved.Add(1)
	c.noted = 0
	for key, n := range c.counts {
		half := (n + rand.Uint64N(2)) / 2
		if half == 0 {
			delete(c.counts, key)
			continue
		}
		c.counts[key] = half
		c.noted += half
	}
}

// Floor returns the smallest count from Top that proves a key to be frequent. Top scales sampled counts up, so a key
// that was added once can appear with a high count.
func (c *Counter) Floor() uint64 {
	const samples = 8
	if halved := c.halved.Load(); halved > 0 {
		return samples << halved
	}
	return 1
}

// Top returns the n most frequent keys, the most frequent first.
func (c *Counter) Top(n int) []Count {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := make([]Count, 0, len(c.counts))
	for key, count := range c.counts {
		all = append(all, Count{keycodec.Text(key), count << c.halved.Load()})
	}
	slices.SortFunc(all, func(a, b Count) int { return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.Key, b.Key)) })
	return all[:min(n, len(all))]
}
