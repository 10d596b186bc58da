package source

import (
	"slices"
	"strings"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/base/relay"
)

// A templateHistory remembers the last templates of each open cache. A cache that never had one may be invalidated in
// other ways, so only a loss is a fault. The zero value is empty.
type templateHistory struct {
	byCache map[relay.Cache]lastTemplates
}

type lastTemplates struct {
	templates []relay.Template
	areLost   bool
}

// A templateLoss is a cache that had a template, and now has none.
type templateLoss struct {
	cache    relay.Cache
	template relay.Template
	isNew    bool // the previous update did not return this loss
}

// update records the current templates, forgets closed caches, and returns the losses.
func (h *templateHistory) update(caches []relay.Cache, templates []relay.Template) (losses []templateLoss) {
	prefixes := lists.Set(lists.Map(caches, func(c relay.Cache) string { return c.Prefix }))
	next := map[relay.Cache]lastTemplates{}
	for _, cache := range caches {
		isOwn := func(t relay.Template) bool {
			if strings.HasPrefix(t.Literals[0], cache.Prefix) {
				return longestPrefix(t.Literals[0], prefixes) == cache.Prefix
			}
			return spansColumns(cache.Prefix, t.Literals)
		}
		if own := lists.Filter(templates, isOwn); len(own) > 0 {
			next[cache] = lastTemplates{templates: own}
			continue
		}
		// An earlier template is not lost if it now belongs to a new cache with a longer prefix.
		last := h.byCache[cache]
		if i := slices.IndexFunc(last.templates, isOwn); i >= 0 {
			losses = append(losses, templateLoss{cache: cache, template: last.templates[i], isNew: !last.areLost})
			next[cache] = lastTemplates{templates: last.templates, areLost: true}
		}
	}
	h.byCache = next
	return losses
}

// longestPrefix returns the longest of the prefixes that text begins with, or "".
func longestPrefix(text string, prefixes map[string]bool) string {
	for text != "" && !prefixes[text] {
		text = text[:len(text)-1]
	}
	return text
}

// spansColumns reports whether a prefix contains the values of a template's first columns, as "app:acme:user:" does
// for "app:{tenant}:user:{id}". A value ends at the first byte of the next literal.
func spansColumns(prefix string, literals []string) bool {
	rest, matches := strings.CutPrefix(prefix, literals[0])
	for _, literal := range literals[1:] {
		if !matches || literal == "" {
			return false
		}
		end := strings.IndexByte(rest, literal[0])
		if end < 0 {
			return false
		}
		if strings.HasPrefix(literal, rest[end:]) {
			return true
		}
		rest, matches = strings.CutPrefix(rest[end:], literal)
	}
	return false
}
