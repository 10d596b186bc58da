// Package lists has generic helpers that the standard packages slices and maps lack.
package lists

import (
	"iter"
	"slices"
	"strings"
)

// Map returns the result of do for each element.
func Map[From, To any](of []From, do func(From) To) []To {
	made := make([]To, len(of))
	for i, from := range of {
		made[i] = do(from)
	}
	return made
}

// Put sets an entry of a map, and creates the map if it is nil.
func Put[K comparable, V any](in *map[K]V, key K, value V) {
	if *in == nil {
		*in = make(map[K]V)
	}
	(*in)[key] = value
}

// Set returns the elements as the keys of a map.
func Set[T comparable](of []T) map[T]bool {
	set := make(map[T]bool, len(of))
	for _, element := range of {
		set[element] = true
	}
	return set
}

// Pick returns the elements at the given indexes.
func Pick[T any](of []T, indexes []int) []T {
	return Map(indexes, func(i int) T { return of[i] })
}

// Filter returns a new slice of the elements that keep accepts.
func Filter[T any](of []T, keep func(T) bool) (kept []T) {
	for _, element := range of {
		if keep(element) {
			kept = append(kept, element)
		}
	}
	return kept
}

// Batches yields the elements in slices of at most size. Each slice is valid until the next one is yielded.
func Batches[T any](elements iter.Seq[T], size int) iter.Seq[[]T] {
	return func(yield func([]T) bool) {
		batch := make([]T, 0, size)
		for element := range elements {
			if batch = append(batch, element); len(batch) < size {
				continue
			}
			if !yield(batch) {
				return
			}
			batch = batch[:0]
		}
		if len(batch) > 0 {
			yield(batch)
		}
	}
}

// UnderOneOf reports whether a key begins with one of the prefixes.
func UnderOneOf(key string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
}

// WithPrefix returns a new list that ends with prefix, and lacks the prefixes that begin with it.
func WithPrefix(prefixes []string, prefix string) []string {
	return append(Filter(prefixes, func(other string) bool { return !strings.HasPrefix(other, prefix) }), prefix)
}
