package main

import (
	"context"
	"fmt"
	"reflect"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/compress"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/values/erased"
	"github.com/go-nearcache/nearcache/internal/values/heapsize"
)

const shapesBudget = 16 << 20

type customer struct {
	ID      int               `json:"id"`
	Name    string            `json:"name"`
	Born    time.Time         `json:"born"`
	Address *street           `json:"address"`
	Orders  []*order          `json:"orders"`
	Labels  map[string]string `json:"labels"`
}

type street struct{ Street, City, Country string }

type order struct {
	Number string
	Cents  int64
}

// shapes writes ten times the budget of L1 through Redis, for values of ten shapes, and compares the heap with the budget. It also says what it
// costs to find out the size of a value.
func shapes(ctx context.Context, server *redistest.Server, _ int) ([]row, error) {
	text := func(i, n int) string { return strings.Repeat(fmt.Sprintf("%08d ", i), n/9+1)[:n] }
	zstd, err := compress.Zstd(nearcache.String(), compress.Options{})
	if err != nil {
		return nil, err
	}
	var rows []row
	for _, run := range []func() ([]row, error){
		func() ([]row, error) {
			return shape(ctx, server, "strings of 30 B", nearcache.String(), func(i int) string { return text(i, 30) })
		},
		func() ([]row, error) {
			return shape(ctx, server, "strings of 1 MB", nearcache.String(), func(i int) string { return text(i, 1<<20) })
		},
		func() ([]row, error) {
			return shape(ctx, server, "structs", nearcache.JSON[product](), func(i int) product {
				return product{ID: i, Name: "a thing of use", Description: text(i, 60), Price: 9.95, Tags: []string{"new", "blue"}}
			})
		},
		func() ([]row, error) {
			return shape(ctx, server, "slices of 200 structs", nearcache.JSON[[]street](), func(i int) []street {
				all := make([]street, 200)
				for j := range all {
					all[j] = street{text(i, 20), text(j, 12), "NO"}
				}
				return all
			})
		},
		func() ([]row, error) {
			return shape(ctx, server, "pointers to structs with pointers", nearcache.JSON[*customer](), func(i int) *customer {
				c := &customer{ID: i, Name: text(i, 25), Born: time.Unix(int64(i), 0).UTC(), Address: &street{"A long street", "Bergen", "NO"}, Labels: map[string]string{"tier": "gold"}}
				for j := range i % 20 {
					c.Orders = append(c.Orders, &order{text(j, 12), int64(i)})
				}
				return c
			})
		},
		func() ([]row, error) {
			return shape(ctx, server, "maps of 50 texts", nearcache.JSON[map[string]string](), func(i int) map[string]string {
				m := make(map[string]string, 50)
				for j := range 50 {
					m[fmt.Sprint("field ", j)] = text(i, 20)
				}
				return m
			})
		},
		func() ([]row, error) {
			return shape(ctx, server, "JSON without a type, 50 objects", nearcache.JSON[map[string]any](), func(i int) map[string]any {
				m := make(map[string]any, 50)
				for j := range 50 {
					m[fmt.Sprint("f", j)] = map[string]any{"n": float64(i)}
				}
				return m
			})
		},
		func() ([]row, error) {
			return shape(ctx, server, "slices of 1,000 numbers", nearcache.JSON[[]int](), func(i int) []int {
				all := make([]int, 1000)
				for j := range all {
					all[j] = i + j
				}
				return all
			})
		},
		func() ([]row, error) {
			return shape(ctx, server, "pages of 130 KB, compressed", zstd, func(i int) string { return text(i, 130_000) })
		},
		func() ([]row, error) {
			return shape(ctx, server, "Protocol Buffers", messages(), func(i int) *descriptorpb.DescriptorProto {
				m := &descriptorpb.DescriptorProto{Name: new(text(i, 20))}
				for j := range 10 {
					m.Field = append(m.Field, &descriptorpb.FieldDescriptorProto{Name: new(text(j, 15)), Number: new(int32(j))})
				}
				return m
			})
		},
	} {
		more, err := run()
		if err != nil {
			return nil, err
		}
		rows = append(rows, more...)
	}
	return rows, nil
}

func messages() nearcache.Codec[*descriptorpb.DescriptorProto] {
	return nearcache.Codec[*descriptorpb.DescriptorProto]{
		Encode: func(m *descriptorpb.DescriptorProto) ([]byte, error) { return proto.Marshal(m) },
		Decode: func(data []byte) (*descriptorpb.DescriptorProto, error) {
			m := new(descriptorpb.DescriptorProto)
			return m, proto.Unmarshal(data, m)
		},
	}
}

func shape[V any](ctx context.Context, server *redistest.Server, name string, codec nearcache.Codec[V], made func(i int) V) ([]row, error) {
	client, cache, err := open(ctx, server, shapesBudget, nearcache.Config[V]{Codec: codec})
	if err != nil {
		return nil, err
	}
	defer client.Close(ctx)
	for i := range 300 { // until every connection has its buffers, which are not those of L1
		if _, err := cache.GetMany(ctx, []string{id(i), id(i + 1)}); err != nil {
			return nil, err
		}
	}
	before := heap() - client.Stats().Local.Bytes
	sizer, example := heapsize.New(reflect.TypeFor[V]()), made(1)
	each := sizer.Of(erased.Of(&example)) + 300 // what an entry needs besides
	total := int(10 * shapesBudget / each)
	portion := int(min(max(shapesBudget/4/each, 1), 500))
	for from := 0; from < total; from += portion {
		items, keys := map[string]V{}, []string{}
		for i := from; i < from+portion; i++ {
			items[id(i)] = made(i)
			keys = append(keys, id(i))
		}
		if err := cache.SetMany(ctx, items); err != nil {
			return nil, err
		}
		if err := client.Fence(ctx); err != nil { // the pushes of what was written are there
			return nil, err
		}
		if _, err := cache.GetMany(ctx, keys); err != nil {
			return nil, err
		}
	}
	for last := uint64(0); ; { // until what was read is in L1
		fills := client.Stats().Local.Fills
		if now := fills.Accepted + fills.Capacity + fills.Invalidated; now == last {
			break
		} else {
			last = now
		}
		time.Sleep(100 * time.Millisecond)
	}
	used := heap() - before
	ratio := float64(used) / shapesBudget

	// A fill without its round trip would flatter nobody: a read that L1 does not answer is what it is part of.
	var reading, sizing []time.Duration
	for i := range min(total, 300) {
		began := time.Now()
		value, err := cache.Get(ctx, id(i), nearcache.BypassL1)
		reading = append(reading, time.Since(began))
		if err != nil {
			return nil, err
		}
		began = time.Now()
		for range 10 {
			sizer.Of(erased.Of(&value))
		}
		sizing = append(sizing, time.Since(began)/10)
	}
	share := 100 * float64(percentile(sizing, 0.5)) / float64(percentile(reading, 0.5))
	items := client.Stats().Local.Items
	if err := server.Command(ctx, "FLUSHALL").Error(); err != nil {
		return nil, err
	}
	return []row{
		{name, fmt.Sprintf("%.2f× (%d items)", ratio, items), "0.80–1.25×", ratio >= 0.8 && ratio <= 1.25},
		{"  to find out its size, of a read from Redis", fmt.Sprintf("%.1f %% (%v)", share, percentile(sizing, 0.5)), "≤ 5 %", share <= 5},
	}, nil
}
