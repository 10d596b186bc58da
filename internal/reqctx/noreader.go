package reqctx

import (
	"context"
	"math"
	"slices"
)

// Coverage says which keys Observe has checked in a reader's context: so many of the learned ones, or every key.
type Coverage int

const everyKey Coverage = math.MaxInt

// Observe notes under which keys a reader has values that count. A load without a reader would lack those.
func (k *Keys) Observe(ctx context.Context) Coverage {
	complete := true
	note := func(key any, of kind) {
		if of == unavailable || of != incidental && !k.carried.add(key) {
			complete = false
		}
	}
	coverage := everyKey
	if rest := walk(ctx, func(key, data any) { note(key, kindOf(data)) }); rest != nil {
		learned := k.read.all()
		coverage = Coverage(len(learned))
		for _, key := range learned {
			if outer, ok := rest.(*Load); ok {
				note(key, outer.origin.peek(key).kind)
			} else {
				note(key, kindOf(rest.Value(key)))
			}
		}
	}
	if !complete {
		return 0
	}
	return coverage
}

// NeedReader reports whether a load with NoReader(observed) would probably be discarded.
func (k *Keys) NeedReader(observed Coverage) bool {
	learned := k.read.all()
	return k.scoped.Load() || int(observed) < len(learned) || slices.ContainsFunc(learned, k.carried.has)
}

// NoReader returns the Origin of a load that no reader has started, for items whose readers were observed so far.
// A lookup yields nil. It spoils the load unless those readers had no value that counts either.
func (k *Keys) NoReader(observed Coverage) Origin { return noReader{k, observed} }

type noReader struct {
	keys     *Keys
	observed Coverage
}

func (noReader) Spoiled() bool { return false }

func (n noReader) take(key any) value { return n.peek(key) }

func (n noReader) peek(key any) value {
	checked := n.observed == everyKey || slices.Contains(n.keys.read.all()[:n.observed], key)
	if !checked || n.keys.carried.has(key) {
		return value{kind: unavailable}
	}
	return value{}
}
