package readpolicy

import (
	"github.com/go-nearcache/nearcache/internal/values/erased"
	"github.com/go-nearcache/nearcache/localcache"
)

// A View is a localcache.View that can look entries up and evict them, but not store them. H is the type of an entry's
// value, or of the header at its start.
//
// Typed and derived caches store an erased.Inline, a header followed by a value, but code without type parameters names
// only the header. If that code could store a bare header, the next hit would return the heap bytes behind it.
//
// It embeds the localcache.View, because a method that forwards Get is too long to be inlined.
type View[H any] struct {
	Fill struct{} // hides the method
	*full[H]
}

// full gives the embedded field a name that other packages cannot use.
type full[H any] = localcache.View[H]

// ViewOf returns v without Fill.
func ViewOf[V any](v *localcache.View[V]) View[V] { return View[V]{full: v} }

// NewInline returns an empty view whose entries are a header H followed by a value V.
func NewInline[H, V any](local *localcache.Cache, name string) View[H] {
	return View[H]{full: (*localcache.View[H])(localcache.NewView[erased.Inline[H, V]](local, name))}
}

// Inline returns the view that stores whole entries. v must come from NewInline with the same V.
func Inline[V, H any](v View[H]) *localcache.View[erased.Inline[H, V]] {
	return (*localcache.View[erased.Inline[H, V]])(v.full)
}
