package adapter

import (
	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/cache/valuecodec"
)

// RegisterWrapper records that the codec outer stores the output of inner without loss, and that unwrap restores that
// output. If inner is nearcache.JSON, or wraps it, Update then checks values as it does with the default codec.
//
// Both functions of outer must be closures that capture a variable.
func RegisterWrapper[V any](outer, inner nearcache.Codec[V], unwrap func([]byte) ([]byte, error)) {
	unwrapInner := valuecodec.UnwrapOf(inner.Encode, inner.Decode)
	if unwrapInner == nil {
		return
	}
	valuecodec.RegisterJSON(outer.Encode, outer.Decode, func(encoded []byte) ([]byte, error) {
		data, err := unwrap(encoded)
		if err != nil {
			return nil, err
		}
		return unwrapInner(data)
	})
}
