package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// This file measures what a reader's own value adds to a hit.

// gormModel has the fields of gorm.Model.
type gormModel struct {
	ID                   uint
	CreatedAt, UpdatedAt time.Time
	DeletedAt            sql.NullTime
}

// A gormUser has nullable columns, a JSON column and two associations.
type gormUser struct {
	gormModel
	Name, Email string
	Nickname    *string
	Birthday    *time.Time
	Settings    json.RawMessage
	Address     *street
	Orders      []gormOrder
}

type gormOrder struct {
	gormModel
	UserID uint
	Cents  int64
	Coupon *string
}

func sampleGormUser() *gormUser {
	model := gormModel{ID: 42, CreatedAt: shopOpened, UpdatedAt: shopOpened}
	return &gormUser{
		gormModel: model, Name: "Ada Lovelace", Email: "ada@example.com", Nickname: new("ada"), Birthday: new(shopOpened),
		Settings: json.RawMessage(`{"theme":"dark"}`), Address: &street{"A long street", "Bergen", "NO"},
		Orders: []gormOrder{{model, 42, 995, nil}, {model, 42, 4990, new("WINTER")}, {model, 42, 250, nil}},
	}
}

func cloneProduct(shared *product) *product {
	p := *shared
	p.Tags = slices.Clone(p.Tags)
	return &p
}

func cloneGormUser(shared *gormUser) *gormUser {
	u := *shared
	u.Nickname, u.Birthday, u.Address = clonePointer(u.Nickname), clonePointer(u.Birthday), clonePointer(u.Address)
	u.Settings, u.Orders = slices.Clone(u.Settings), slices.Clone(u.Orders)
	for i := range u.Orders {
		u.Orders[i].Coupon = clonePointer(u.Orders[i].Coupon)
	}
	return &u
}

// ownValues compares the ways in which a reader gets its value.
func ownValues(ctx context.Context, server *redistest.Server, rounds int) ([]row, error) {
	products, productErr := waysOf(ctx, server, new(sampleProduct(0)), cloneProduct, rounds)
	users, userErr := waysOf(ctx, server, sampleGormUser(), cloneGormUser, rounds)
	if err := errors.Join(productErr, userErr); err != nil {
		return nil, err
	}
	decoding := pairedSpread(users[jsonAlone], users[byDefault])
	return []row{
		pairedSpread(products[byDefault], products[byClone]).atMost("a hit on the product, against one with Clone", 1.2),
		{what: "the same with an own codec, against the default", figure: pairedSpread(products[byOwnCodec], products[byDefault]).asRatio()},
		{what: "a hit on a GORM user with three orders", figure: thousandths(mediansOf(users)[byDefault])},
		pairedSpread(users[byDefault], users[byClone]).atMost("  against one with Clone", 1.2),
		decoding.atLeast("  decoding its JSON, against that hit", 12),
		required("≥ 6.00×", decoding.median >= 6),
	}, nil
}

// The contenders of waysOf.
const (
	byDefault  = "default"
	byClone    = "a hand-written Clone"
	byOwnCodec = "an own codec"
	jsonAlone  = "json.Unmarshal"
)

// waysOf returns the turns of hits on a value.
func waysOf[V any](
	ctx context.Context, server *redistest.Server, value V, clone func(V) V, rounds int,
) (map[string][]float64, error) {
	const n = 1024
	codec := nearcache.Codec[V]{
		Encode: func(value V) ([]byte, error) { return json.Marshal(value) },
		Decode: func(data []byte) (value V, err error) {
			err = json.Unmarshal(data, &value)
			return value, err
		},
	}
	data, err := codec.Encode(value)
	if err != nil {
		return nil, err
	}
	contenders := []contender{{jsonAlone, func(_, count int) {
		for range count {
			if _, err := codec.Decode(data); err != nil {
				panic(err)
			}
		}
	}}}
	ids, items := make([]string, n), make(map[string]V, n)
	for i := range ids {
		ids[i] = id(i)
		items[ids[i]] = value
	}
	for name, config := range map[string]nearcache.Config[V]{byDefault: {}, byClone: {Clone: clone}, byOwnCodec: {Codec: codec}} {
		config.Name, config.Prefix, config.TTL = "products", fmt.Sprintf("%T %s:", value, name), time.Hour
		client, err := openCaches(ctx, server, config.Prefix, 0)
		if err != nil {
			return nil, err
		}
		defer client.Close(ctx)
		cache, err := nearcache.New(client, config)
		if err != nil {
			return nil, err
		}
		if err := errors.Join(cache.SetMany(ctx, items), client.Fence(ctx), warm(ctx, client, cache, n)); err != nil {
			return nil, err
		}
		contenders = append(contenders, contender{name, func(_, count int) {
			for i := range count {
				if _, err := cache.Get(ctx, ids[i&(n-1)]); err != nil {
					panic(err)
				}
			}
		}})
	}
	return shortTurns(contenders, 1, rounds), nil
}

// hitsAgainst compares the hits that copy nothing with those of the build that -baseline names.
func hitsAgainst(rounds int) (rows []row, err error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	suites := []string{"hit", "flat hit", "shared hit", "tagged hit"}
	samples, err := sampleReads(program, *baselineFlag, suites, rounds)
	for i, ratios := range samples {
		r := meanAtMost(fmt.Sprintf("%s, against %s", suites[i], filepath.Base(*baselineFlag)), ratios, 1.03)
		rows = append(rows, r, required(r.target, r.met))
	}
	return rows, err
}
