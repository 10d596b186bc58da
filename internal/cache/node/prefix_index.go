package node

import (
	"slices"
	"strings"
)

// A prefixIndex is an immutable list of caches, sorted by prefix.
type prefixIndex struct {
	caches []*Cache
	outer  []int // for each cache, the index of the longest prefix that encloses its prefix, or -1
}

func newPrefixIndex(caches []*Cache) *prefixIndex {
	x := &prefixIndex{caches: caches, outer: make([]int, len(caches))}
	for i, c := range caches {
		x.outer[i] = x.enclosing(i-1, c.Prefix)
	}
	return x
}

func (x *prefixIndex) search(prefix string) (i int, found bool) {
	return slices.BinarySearchFunc(x.caches, prefix, func(c *Cache, prefix string) int {
		return strings.Compare(c.Prefix, prefix)
	})
}

// enclosing follows outer from index i, and returns the first cache whose prefix matches key, or -1.
func (x *prefixIndex) enclosing(i int, key string) int {
	for i >= 0 && !strings.HasPrefix(key, x.caches[i].Prefix) {
		i = x.outer[i]
	}
	return i
}

// innermost returns the index of the longest prefix of key, or -1. It uses a binary search, because a client may have
// thousands of caches. The search finds the last prefix that does not sort after the key. Any prefix of the key is that
// prefix, or encloses it.
func (x *prefixIndex) innermost(key string) int {
	i, found := x.search(key)
	if !found {
		i--
	}
	return x.enclosing(i, key)
}
