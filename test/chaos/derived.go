package main

import (
	"context"
	"errors"
	"slices"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// A page is a derived value that lists the states of its inputs. The oracle judges each as if the page's reader had read that key.
type page struct {
	parts []part
	made  oracle.Instant
}

// A part is the state of one key.
type part struct {
	key   int
	value *item // nil if the key is absent
}

const pageCount = 128

// openPages opens two levels of derived values. The lower level reads the given classes.
func (n *node) openPages(inputs []class) error {
	sections, err := derived.New(n.client, derived.Config[int, []part]{
		Name: "sections",
		Compute: func(ctx context.Context, id int) ([]part, error) {
			return n.readSection(ctx, inputs[id%len(inputs)], id)
		},
	})
	if err != nil {
		return err
	}
	n.pages, err = derived.New(n.client, derived.Config[int, page]{
		Name: "pages",
		Compute: func(ctx context.Context, id int) (page, error) {
			// Two pages share a section.
			section, err := sections.Get(ctx, id/2)
			if err != nil {
				return page{}, err
			}
			var own []part
			switch {
			case n.typedOnly():
				own, err = n.readSection(ctx, plain, id)
			case id == 1:
				own, err = n.listMirror(ctx)
			case id%2 == 1:
				own, err = onePart(n.getMirrored(ctx, mirrored.first()+id%classCounts[mirrored]))
			default:
				own, err = n.readSection(ctx, commanded, id)
			}
			return page{slices.Concat(section, own), oracle.Now()}, err
		},
	})
	return err
}

// readSection reads plain keys in a batch, a commanded key with go-redis, or one key of another class.
func (n *node) readSection(ctx context.Context, c class, id int) (parts []part, err error) {
	key := c.first() + id
	switch c {
	case plain:
		for _, a := range n.getMany(ctx, c, []int{key, key + pageCount}) {
			p, err := partOf(a.key, a.value, a.err)
			if err != nil {
				return nil, err
			}
			parts = append(parts, p)
		}
		return parts, nil
	case commanded:
		data, err := n.goRedis.Get(ctx, fullNames[key]).Bytes()
		if errors.Is(err, redis.Nil) {
			return []part{{key: key}}, nil
		}
		if err != nil {
			return nil, err
		}
		value, err := rig.Decode(data)
		return []part{{key, value}}, err
	}
	value, err := n.caches[c].Get(ctx, keyNames[key])
	return onePart(partOf(key, value, err))
}

// partOf turns the result of a read into a part. An absent key is no error.
func partOf(key int, value *item, err error) (part, error) {
	if errors.Is(err, nearcache.ErrNotFound) {
		return part{key: key}, nil
	}
	return part{key, value}, err
}

func onePart(p part, err error) ([]part, error) { return []part{p}, err }

// readPage reads a page and reports its parts. A part counts as local if the page was computed before the read began.
func (n *node) readPage(ctx context.Context, id int, j jury, options ...nearcache.ReadOption) (err error) {
	var got nearcache.Item[page]
	began := oracle.Now()
	if n.FailSafe {
		got, err = n.pages.GetItem(ctx, id, options...)
	} else {
		got.Value, err = n.pages.Get(ctx, id, options...)
	}
	ended := oracle.Now()
	if err != nil {
		return err
	}
	if got.Stale && len(options) == 0 {
		n.failSafe.Add(1)
		return nil
	}
	tier := oracle.Remote
	if got.Value.made < began {
		tier = oracle.Local
	}
	for _, p := range got.Value.parts {
		feature := oracle.Derived
		if classOf(p.key) == mirrored {
			feature = oracle.DerivedOverMirror
		}
		p.report(j[feature], began, ended, tier)
	}
	return nil
}

func (p part) report(w witness, began, ended oracle.Instant, tier oracle.Tier) {
	switch {
	case p.value == nil:
		w.Missing(p.key, began, ended)
	case p.value.Key != p.key:
		w.Value(p.key, 0, began, ended, tier) // no write has version 0
	default:
		w.Value(p.key, p.value.Version, began, ended, tier)
	}
}
