package failovertest

import (
	"context"
	"errors"
	"fmt"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/mirror"
)

// PlantMirrored adds values that the writer stores through a cache with Load and Store. The other node reads them in a
// mirror, which cannot load them again. Call it after Plant, with a new prefix. The mirror ends with its client.
func (o *OnlyCopies) PlantMirrored(ctx context.Context, writer, other *nearcache.Client, prefix string) error {
	source := &table{recipe: recipe{through: true}}
	feeder, err := o.open(writer, prefix, source.config(), false)
	if err != nil {
		return err
	}
	o.mirror, err = mirror.New(ctx, other, mirror.Config[string]{Name: prefix, Prefix: prefix, Codec: nearcache.String()})
	if err != nil {
		return err
	}
	return together(o.keys, func(key string) error { return feeder.Set(ctx, key, onlyCopy) })
}

// destroyedInMirror is Destroyed for the values of PlantMirrored.
func (o *OnlyCopies) destroyedInMirror(ctx context.Context) (destroyed []string, _ error) {
	if o.mirror == nil {
		return nil, nil
	}
	for _, key := range o.keys {
		value, err := o.mirror.Get(ctx, key, nearcache.Fresh())
		if err != nil && !errors.Is(err, nearcache.ErrNotFound) {
			return nil, fmt.Errorf("failovertest: read the mirror: %w", err)
		}
		if value != onlyCopy {
			destroyed = append(destroyed, fmt.Sprintf("a mirror held the key %s, and it is now %q", key, value))
		}
	}
	return destroyed, nil
}
