package services

import (
	"context"
	"crypto/md5"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgtype"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/go-nearcache/nearcache"
)

// answers are a response: the state of each item that it shows. The judge takes each by itself, because the cache
// does not order different keys.
type answers map[string]string

const absent = "(absent)"

type handler func(*service, context.Context, request) (answers, error)

// An endpoint reads or writes the items of one ID.
type endpoint struct {
	handle handler
	// changes lists the reading endpoints that show all that this endpoint writes. It is empty for a read.
	changes []string
	// usesGorm says that its queries go through GORM, and not through pgx.
	usesGorm bool
}

var endpoints = map[string]endpoint{
	"customer":       {handle: (*service).customer},
	"customer-in-tx": {handle: withPgxTransaction((*service).customer)},
	"orders":         {handle: (*service).listOrders},
	"checkout":       {handle: (*service).checkout},
	"user":           {handle: (*service).user, usesGorm: true},
	"user-in-tx":     {handle: withGormTransaction((*service).user), usesGorm: true},
	"permissions":    {handle: (*service).permissions},
	"device":         {handle: (*service).device},

	"rename-customer": {handle: (*service).renameCustomer, changes: []string{"customer", "orders"}},
	"toggle-customer": {handle: (*service).toggleCustomer, changes: []string{"customer"}},
	"fill-cart":       {handle: (*service).fillCart, changes: []string{"checkout"}},
	"first-checkout":  {handle: (*service).firstCheckout, changes: []string{"checkout"}},
	"rename-user":     {handle: (*service).renameUser, changes: []string{"user"}, usesGorm: true},
	"label-device":    {handle: (*service).labelDevice, changes: []string{"device"}},

	"rename-in-savepoint": {handle: (*service).renameInSavepoint, changes: []string{"customer", "orders"}},
	"preview-rename":      {handle: (*service).previewRename, changes: []string{"customer", "orders"}},
	"change-order-late":   {handle: (*service).changeOrderLate, changes: []string{"orders"}},
	"label-in-stall":      {handle: (*service).labelInStall, changes: []string{"device"}},
}

// A service is one process of the application.
type service struct {
	node
	db                       *database
	records                  recordReader
	dataloaders              *dataloaders // nil without that feature
	customers, orders, carts store[string]
	users                    store[*user]
	roles                    store[[]string]
	devices                  store[*structpb.Value]

	running atomic.Int64 // handlers, which may outlast their clients
}

func newService(t *testing.T, db *database, n node) *service {
	s := &service{node: n, db: db, records: db.records}
	if n.Dataloader {
		s.dataloaders = newDataloaders(db)
		s.records = s.dataloaders.records
	}

	customers := nearcache.Config[string]{Name: "customers"}
	if n.LoadMany && n.client != nil && !n.LoadPerCall { // the uncached Get and GetFunc need a loader of one key
		customers.LoadMany = func(ctx context.Context, keys []string) (map[string]string, error) {
			return s.records.many(ctx, "customer", keys)
		}
	} else {
		customers.Load = func(ctx context.Context, key string) (string, error) {
			return s.records.one(ctx, "customer", key)
		}
	}
	s.customers = newStore(t, n, customers)

	s.orders = newStore(t, n, nearcache.Config[string]{Name: "orders", LoadMany: s.loadOrders})

	s.carts = newStore(t, n, nearcache.Config[string]{
		Name:  "carts",
		Load:  func(ctx context.Context, key string) (string, error) { return s.records.one(ctx, "cart", key) },
		Store: func(ctx context.Context, key, cart string) error { return db.saveRecord(ctx, "cart", key, cart) },
	})
	s.users = newStore(t, n, nearcache.Config[*user]{
		Name:  "users",
		Load:  db.user,
		Store: db.saveUser,
		Codec: nearcache.JSON[*user](), // accepts the losses, which Update must keep out of the database
	})
	s.roles = newStore(t, n, nearcache.Config[[]string]{
		Name: "roles",
		Load: func(ctx context.Context, key string) ([]string, error) {
			body, err := s.records.one(ctx, "role", key)
			return slices.Collect(strings.FieldsSeq(body)), err // three words, with room for a fourth
		},
	})
	s.devices = newStore(t, n, nearcache.Config[*structpb.Value]{
		Name: "devices",
		Load: func(ctx context.Context, key string) (*structpb.Value, error) {
			var id pgtype.UUID
			if err := id.Scan(key); err != nil {
				return nil, err
			}
			return db.device(ctx, id)
		},
		Codec: nearcache.Codec[*structpb.Value]{
			Encode: func(v *structpb.Value) ([]byte, error) { return proto.Marshal(v) },
			Decode: func(data []byte) (*structpb.Value, error) {
				v := new(structpb.Value)
				return v, proto.Unmarshal(data, v)
			},
		},
	})
	return s
}

// respond handles a request, given the parameters of its path.
func (s *service) respond(ctx context.Context, param func(name string) string) (status int, body []byte) {
	s.running.Add(1)
	defer s.running.Add(-1)
	r := request{tenant: param("tenant"), endpoint: param("endpoint")}
	r.id, _ = strconv.Atoi(param("id"))
	r.round, _ = strconv.Atoi(param("round"))
	handle := endpoints[r.endpoint].handle
	if s.Transaction {
		handle = withRequestTransaction(endpoints[r.endpoint])
	}
	if s.Baggage {
		handle = withBaggage(handle)
	}
	result, err := handle(s, ctx, r)
	if err != nil {
		return http.StatusInternalServerError, []byte(err.Error())
	}
	body, _ = json.Marshal(result) // a map of strings always encodes
	return http.StatusOK, body
}

func keyOf(tenant string, id int) string { return tenant + "/" + strconv.Itoa(id) }

func (r request) key() string { return keyOf(r.tenant, r.id) }

// text is what a write stores. It names the tenant and the round, so that no two writes store the same.
func (r request) text() string { return fmt.Sprint(r.endpoint, " ", r.tenant, " ", r.round) }

// answer shows one item, given the result of its read.
func answer(kind string, id int, state string, err error) (answers, error) {
	if errors.Is(err, nearcache.ErrNotFound) {
		state, err = absent, nil
	}
	return answers{fmt.Sprint(kind, " ", id): state}, err
}

func (s *service) customer(ctx context.Context, r request) (answers, error) {
	name, err := s.customers.Get(ctx, r.key())
	return answer("customer", r.id, name, err)
}

func (s *service) renameCustomer(ctx context.Context, r request) (answers, error) {
	if err := s.db.saveRecord(ctx, "customer", r.key(), r.text()); err != nil {
		return nil, err
	}
	if tagged, ok := unwrap(s.orders).(*nearcache.Tagged[string]); ok {
		return nil, errors.Join(s.customers.Delete(ctx, r.key()), tagged.InvalidateTag(ctx, r.tenant))
	}
	return nil, errors.Join(s.customers.Delete(ctx, r.key()), s.orders.Delete(ctx, r.key()))
}

func (s *service) toggleCustomer(ctx context.Context, r request) (answers, error) {
	var err error
	if r.round%2 == 0 {
		err = s.db.saveRecord(ctx, "customer", r.key(), r.text())
	} else {
		err = s.db.exec(ctx, "DELETE FROM records WHERE kind = 'customer' AND id = $1", r.id)
	}
	return nil, errors.Join(err, s.customers.Delete(ctx, r.key()))
}

var orphanText = fmt.Sprintf("the customer of order %d", orphanID)

func isOrphanFailure(failure string) bool { return strings.Contains(failure, orphanText) }

// loadOrders reads each order's customer from another cache, and gives up at the first error.
func (s *service) loadOrders(ctx context.Context, keys []string) (map[string]string, error) {
	orders, err := s.records.many(ctx, "order", keys)
	if err != nil {
		return nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(orders)) {
		customer, err := s.customers.Get(ctx, key)
		if err != nil {
			return nil, fmt.Errorf("the customer of order %s: %w", idOf(key), err)
		}
		orders[key] += " for " + customer
	}
	return orders, nil
}

// listOrders shows the orders up to an ID. The orphan has no state to show.
func (s *service) listOrders(ctx context.Context, r request) (answers, error) {
	var keys []string
	for id := 1; id <= r.id; id++ {
		keys = append(keys, keyOf(r.tenant, id))
	}
	orders, err := s.orders.GetMany(ctx, keys)
	result := make(answers)
	for _, key := range keys[:min(len(keys), orphanID-1)] {
		order, exists := orders[key]
		if !exists {
			order = absent
		}
		result["order "+idOf(key)] = order
	}
	return result, err
}

// checkout reads a customer and a cart at once. A missing customer cancels the read of the cart.
func (s *service) checkout(ctx context.Context, r request) (answers, error) {
	cartID := (r.id-1)%lastPermanentID + 1
	var customer, cart string
	group, groupCtx := errgroup.WithContext(ctx)
	if s.Transaction {
		group.SetLimit(1) // a transaction runs one query at a time
	}
	group.Go(func() (err error) {
		customer, err = s.customers.Get(groupCtx, r.key())
		return err
	})
	group.Go(func() (err error) {
		cart, err = s.cartOrDefault(ctx, groupCtx, keyOf(r.tenant, cartID))
		return err
	})
	if err := group.Wait(); err != nil {
		return answer("customer", r.id, "", err)
	}
	return answers{fmt.Sprint("customer ", r.id): customer, fmt.Sprint("cart ", cartID): cart}, nil
}

// cartOrDefault gets a cart, or else sets a default.
func (s *service) cartOrDefault(ctx, readCtx context.Context, key string) (string, error) {
	cart, err := s.carts.Get(readCtx, key)
	if errors.Is(err, nearcache.ErrNotFound) {
		return "empty", s.carts.Set(ctx, key, "empty")
	}
	return cart, err
}

// firstCheckout asks for a cart that does not exist yet.
func (s *service) firstCheckout(ctx context.Context, r request) (answers, error) {
	id := orphanID + 1 + r.round
	cart, err := s.cartOrDefault(ctx, ctx, keyOf(r.tenant, id))
	return answer("cart", id, cart, err)
}

func (s *service) fillCart(ctx context.Context, r request) (answers, error) {
	return nil, s.carts.Set(ctx, r.key(), r.text())
}

// String shows what the service's API shows of a user.
func (u *user) String() string {
	if u == nil {
		return ""
	}
	return fmt.Sprintf("%s, revision %d at %d", u.Name, u.Revision, u.UpdatedAt.Unix())
}

func (s *service) user(ctx context.Context, r request) (answers, error) {
	u, err := s.users.Get(ctx, r.key())
	return answer("user", r.id, u.String(), err)
}

func (s *service) renameUser(ctx context.Context, r request) (answers, error) {
	if s.Transaction {
		return s.renameLockedUser(ctx, r)
	}
	u, err := s.users.Update(ctx, r.key(), func(current *user, exists bool) (*user, error) {
		if !exists {
			return nil, errors.New("no such user")
		}
		renamed := *current
		renamed.Name = r.text()
		return &renamed, nil
	})
	return answer("user", r.id, u.String(), err)
}

// renameLockedUser is renameUser in a request's transaction, where Update is refused.
func (s *service) renameLockedUser(ctx context.Context, r request) (answers, error) {
	u, err := s.db.lockUser(ctx, r.key())
	if err != nil {
		return nil, err
	}
	u.Name = r.text()
	err = errors.Join(s.db.saveUser(ctx, r.key(), u), s.users.Invalidate(ctx, r.key()))
	return answer("user", r.id, u.String(), err)
}

// permissions appends a grant to the permissions of a role, first for a guest and then for an owner.
func (s *service) permissions(ctx context.Context, r request) (answers, error) {
	var granted [][]string
	for _, grant := range []string{"export", "admin"} {
		role, err := s.roles.Get(ctx, r.key())
		if err != nil {
			return answer("role", r.id, "", err)
		}
		granted = append(granted, append(role, grant))
	}
	return answer("role", r.id, fmt.Sprint(granted), nil)
}

// deviceID is unique among all tenants.
func (r request) deviceID() pgtype.UUID {
	return pgtype.UUID{Bytes: md5.Sum([]byte(r.key())), Valid: true}
}

func (s *service) device(ctx context.Context, r request) (answers, error) {
	label, err := s.devices.Get(ctx, r.deviceID().String())
	return answer("device", r.id, label.GetStringValue(), err)
}

func (s *service) labelDevice(ctx context.Context, r request) (answers, error) {
	err := s.db.exec(ctx, "UPDATE devices SET label = $1 WHERE id = $2", r.text(), r.deviceID())
	return nil, errors.Join(err, s.devices.Delete(ctx, r.deviceID().String()))
}
