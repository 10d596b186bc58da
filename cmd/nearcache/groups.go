package main

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// A group counts the changes of the keys with one prefix, and is a node in a tree of prefixes. Keys are split at their
// separators, as long as a group has few children and the next part does not look like an ID. So "shop:user:42" counts
// for "shop:user:".
type group struct {
	prefix  string
	changes uint64
	most    int // the limit on len(parts), or 0 after the group has dropped all its children for good
	parts   map[string]*group
	crowded bool // dropRareParts has dropped children of this group
}

const (
	separators = ":/.|"
	mostGroups = 1000 // the most children of the root group, if no -prefix is given
	mostParts  = 8    // the most children of any other group
)

func (g *group) add(rest string) {
	g.changes++
	end := strings.IndexAny(rest, separators) + 1
	if end == 0 || g.most == 0 || g.isItem(rest[:end]) {
		return
	}
	part := g.parts[rest[:end]]
	if part == nil {
		if len(g.parts) == mostGroups {
			g.dropRareParts()
		} else if len(g.parts) == g.most {
			g.most, g.parts = 0, nil
			return
		}
		if g.parts == nil {
			g.parts = make(map[string]*group)
		}
		part = &group{prefix: g.prefix + strings.Clone(rest[:end]), most: mostParts}
		g.parts[part.prefix[len(g.prefix):]] = part
	}
	part.add(rest[end:])
}

// dropRareParts removes the less changed half of the root's children. Keys without a prefix, such as e-mail addresses,
// each create a child, and would otherwise leave no room for the real prefixes.
func (g *group) dropRareParts() {
	names := slices.SortedFunc(maps.Keys(g.parts), func(a, b string) int { return cmp.Compare(g.parts[a].changes, g.parts[b].changes) })
	for _, name := range names[:len(names)/2] {
		delete(g.parts, name)
	}
	g.crowded = true
}

// numberedName matches a first part such as "v2:", "oauth2:" or "i18n:".
var numberedName = regexp.MustCompile(`^\D+\d\d?\D+$`)

// isItem reports whether the next part of a key looks like an ID. A key rarely begins with one, so its first part may have a short number.
func (g *group) isItem(part string) bool {
	return g.parts[part] == nil && strings.ContainsAny(part, "0123456789") && (g.prefix != "" || !numberedName.MatchString(part))
}

// leaves returns the longest prefixes that together cover all changes of g, without overlap.
func (g *group) leaves() []*group {
	within := uint64(0)
	var all []*group
	for _, part := range g.parts {
		if g.crowded && part.changes*mostGroups < g.changes {
			continue // too rare to be a real prefix
		}
		within += part.changes
		all = append(all, part.leaves()...)
	}
	if len(all) == 0 || within < g.changes && g.prefix != "" {
		return []*group{g}
	}
	if within < g.changes {
		all = append(all, &group{changes: g.changes - within}) // keys without a prefix
	}
	return all
}

// groups counts changed keys by prefix. It has a tree for each -prefix, or one tree for all keys.
type groups struct {
	mu    sync.Mutex
	roots []*group
	total uint64
}

func newGroups(prefixes []string) *groups {
	g := new(groups)
	for _, prefix := range prefixes {
		g.roots = append(g.roots, &group{prefix: prefix, most: mostParts})
	}
	if len(prefixes) == 0 {
		g.roots = []*group{{most: mostGroups}}
	}
	return g
}

func (g *groups) add(key string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.total++
	for _, root := range g.roots {
		if rest, ok := strings.CutPrefix(key, root.prefix); ok {
			root.add(rest)
			return
		}
	}
}

// ranked returns the groups with the most changes first, and how many changes there were.
func (g *groups) ranked() (all []*group, total uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, root := range g.roots {
		if root.changes > 0 {
			all = append(all, root.leaves()...)
		}
	}
	slices.SortFunc(all, func(a, b *group) int {
		return cmp.Or(cmp.Compare(b.changes, a.changes), cmp.Compare(a.prefix, b.prefix))
	})
	return all, g.total
}
