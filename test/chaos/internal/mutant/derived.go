package mutant

import (
	"context"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
)

// pageKeys is how many of the plain keys pages read.
const pageKeys = 3

// A page is a derived value: the plain keys that it was computed from, with their values.
type page struct {
	parts  []stored
	inputs []input
	epoch  uint64
}

// An input is a key that invalidates a page, with the token under which it was read.
type input struct {
	key   int
	token uint64
}

// A pageID names a page. A page reads its key. Above level 0 it also reads the page of the next key, one level down.
type pageID struct{ level, key int }

// readPage returns a page within the bound. It reports false if ctx ended.
func (c *cache) readPage(ctx context.Context, id pageID) (page, bool) {
	c.running.pass()
	if p, ok := c.lookPage(id, oracle.Now().Add(-bound)); ok {
		return p, true
	}
	c.mu.Lock()
	p := page{inputs: []input{{id.key, c.versions[id.key]}}, epoch: c.epoch}
	c.mu.Unlock()
	value, _, ok := c.read(ctx, id.key, 0, bound)
	if !ok {
		return page{}, false
	}
	value.key = id.key // an absent key has none
	p.parts = []stored{value}
	if id.level > 0 {
		inner, ok := c.readPage(ctx, pageID{id.level - 1, (id.key + 1) % pageKeys})
		if !ok {
			return page{}, false
		}
		p.parts = append(p.parts, inner.parts...)
		if !c.shallowInputs {
			p.inputs = append(p.inputs, inner.inputs...)
		}
	}
	time.Sleep(heartbeat / 2) // the computation
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lateInputs {
		for i, in := range p.inputs {
			p.inputs[i].token = c.versions[in.key]
		}
	}
	c.pages[id] = p
	return p, true
}

// lookPage answers from L1.
func (c *cache) lookPage(id pageID, notBefore oracle.Instant) (page, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.pages[id]
	changed := slices.ContainsFunc(p.inputs, func(in input) bool { return c.versions[in.key] != in.token })
	return p, p.epoch != 0 && p.epoch == c.epoch && c.asOf >= notBefore && !changed
}
