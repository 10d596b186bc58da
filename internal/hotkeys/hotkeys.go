// Package hotkeys finds the keys that come most often among very many, in little memory.
package hotkeys

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/cache/keycodec"
	"github.com/go-nearcache/nearcache/internal/lists"
)

// room is how many keys are noted before the counter halves. A key that makes a hundredth of all is then known to about a tenth.
const room = 1 << 13

// A Counter counts keys. Up to some thousands it counts exactly. Beyond that it halves what it has counted and counts one of two from then on, then
// one of four, and so on. The zero Counter is empty. All of its methods may be called from any goroutine.
type Counter struct {
	halved atomic.Uint64 // how often

	mu     sync.Mutex
	counts map[string]uint64
	noted  uint64
}

// A Count is how often a key has come.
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
	key := strings.Clone(prefix + rest) // which may be a part of something large
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.takes(draw) {
		return // it was halved meanwhile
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

// Floor returns the least count that is evidence of a frequent key. A sample also contains keys that came once, with a multiple of their count.
func (c *Counter) Floor() uint64 {
	const samples = 8
	if halved := c.halved.Load(); halved > 0 {
		return samples << halved
	}
	return 1
}

// Top returns the n keys that have come most often, the most frequent first.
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
