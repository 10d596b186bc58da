package node

import (
	"slices"
	"strings"
)

// A prefixIndex is an immutable list of caches, sorted by prefix.
type prefixIndex struct {
	caches []*Cache
	outer  []int // the index of the longest other prefix that this one begins with, or -1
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

// enclosing walks outward from index i to the first prefix of key. It returns -1 if there is none.
func (x *prefixIndex) enclosing(i int, key string) int {
	for i >= 0 && !strings.HasPrefix(key, x.caches[i].Prefix) {
		i = x.outer[i]
	}
	return i
}

// innermost returns the index of the longest prefix of key, or -1. A client may have thousands of caches, hence the
// binary search. Every prefix of the key encloses the last entry that does not sort after the key.
func (x *prefixIndex) innermost(key string) int {
	i, found := x.search(key)
	if !found {
		i--
	}
	return x.enclosing(i, key)
}
