package node

import (
	"slices"
	"strings"
)

// A directory is an immutable list of caches, sorted by prefix.
type directory struct {
	caches []*Cache
	outer  []int // the index of the longest other prefix that this one begins with, or -1
}

func newDirectory(caches []*Cache) *directory {
	d := &directory{caches: caches, outer: make([]int, len(caches))}
	for i, c := range caches {
		d.outer[i] = d.enclosing(i-1, c.Prefix)
	}
	return d
}

func (d *directory) search(prefix string) (i int, found bool) {
	return slices.BinarySearchFunc(d.caches, prefix, func(c *Cache, prefix string) int { return strings.Compare(c.Prefix, prefix) })
}

// enclosing walks outward from index i to the first prefix of key. It returns -1 if there is none.
func (d *directory) enclosing(i int, key string) int {
	for i >= 0 && !strings.HasPrefix(key, d.caches[i].Prefix) {
		i = d.outer[i]
	}
	return i
}

// innermost returns the index of the longest prefix of key, or -1. A client may have thousands of caches, hence the binary search.
// Every prefix of the key encloses the last entry that does not sort after the key.
func (d *directory) innermost(key string) int {
	i, found := d.search(key)
	if !found {
		i--
	}
	return d.enclosing(i, key)
}
