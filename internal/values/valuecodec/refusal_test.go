package valuecodec

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"log/slog"
	"math/big"
	"net"
	"net/netip"
	"net/url"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

type account struct {
	Name string
	Hash string `json:"-"`
}

// A linked adds a field for HTTP responses, and has no method to decode it.
type linked account

func (l linked) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]string{"Name": l.Name, "Link": "/" + l.Name})
}

// A parsed decodes itself, but not its part.
type parsed struct{ Owner account }

func (p *parsed) UnmarshalJSON(data []byte) error {
	type plain parsed
	return json.Unmarshal(data, (*plain)(p))
}

// A carried has methods that carry its hidden field.
type carried account

func (c carried) MarshalJSON() ([]byte, error) { return json.Marshal([]string{c.Name, c.Hash}) }
func (c *carried) UnmarshalJSON(data []byte) error {
	return json.Unmarshal(data, &[]*string{&c.Name, &c.Hash})
}

// These types have the shape of generated code: two protobuf messages, and a model of Ent.
type (
	message struct {
		state         [1]int //nolint:unused // as generated
		Name          string `protobuf:"bytes,1"`
		XXX_sizecache int32  `json:"-"` // the name that protoc generates
	}
	choice struct {
		Value interface{ isValue() } `protobuf_oneof:"value"`
	}
	entity struct {
		handle `json:"-"` //nolint:unused // as generated
		Name   string
	}
	handle struct{ driver any } //nolint:unused // as generated
)

func (*message) ProtoMessage() {}
func (*choice) ProtoMessage()  {}

type (
	Row    struct{ ID int }
	Author struct{ Row }
	Book   struct{ Row }
	base   struct{ ID int }
)

const accepting = "nearcache.JSON[%v]()"

func TestTypesThatWouldLoseAFieldAreRefused(t *testing.T) {
	t.Parallel()
	for want, of := range map[string]reflect.Type{
		`account.Hash (json:"-")`:      reflect.TypeFor[*account](),
		`[][].Hash (json:"-")`:         reflect.TypeFor[map[string][]*account](),
		`linked.Hash (json:"-")`:       reflect.TypeFor[linked](),
		`parsed.Owner.Hash (json:"-")`: reflect.TypeFor[parsed](),
		`entity.handle (json:"-")`:     reflect.TypeFor[entity](),
		`.Maybe.Hash (json:"-")`:       reflect.TypeFor[struct{ Maybe option[*account] }](),
		".secret (unexported)":         reflect.TypeFor[struct{ Name, secret string }](),
		".Zone.name (unexported)":      reflect.TypeFor[struct{ Zone *time.Location }](),
		".Shapes (an interface":        reflect.TypeFor[struct{ Shapes []fmt.Stringer }](),
		".base (an embedded pointer":   reflect.TypeFor[struct{ *base }](),
		"i (unexported) and 1 more":    reflect.TypeFor[struct{ A, b, c, d, e, f, g, h, i, j int }](),
		".ID (two fields have its name)": reflect.TypeFor[struct {
			Author
			Book
		}](),
		`.Owner (json:"-")`: reflect.TypeFor[struct {
			Owner fmt.Stringer `json:"-"`
		}](),
		`.Tenant (json:"-")`: reflect.TypeFor[struct {
			Tenant string `json:"-" gorm:"-:migration"`
		}](),
	} {
		err := CheckLossless(of, accepting)
		for _, word := range []string{want, "a struct of your own", `nearcache:"-"`, "Codec: nearcache.JSON["} {
			if err == nil || !strings.Contains(err.Error(), word) {
				t.Errorf("%v: got %v, want %q in it", of, err, word)
			}
		}
	}
}

func TestRefusalsWithAnotherRemedy(t *testing.T) {
	t.Parallel()
	for want, of := range map[string]reflect.Type{
		"proto.Marshal": reflect.TypeFor[[]*choice](),
		`add json:"-"`: reflect.TypeFor[struct {
			Hash string `nearcache:"-"`
		}](),
	} {
		if err := CheckLossless(of, accepting); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: got %v, want %q in it", of, err, want)
		}
	}
}

func TestOrdinaryTypesAreAccepted(t *testing.T) {
	t.Parallel()
	//nolint:unused // only the types count
	type model struct {
		sync.RWMutex
		_         struct{}
		hits      atomic.Int64
		Hash      string          `json:"-" nearcache:"-"`
		salt      string          `nearcache:"-"`
		Parent    *model          `json:"-" db:"-"`
		Gorm      int             `json:"-" gorm:"-:all"`
		Bun       int             `json:"-" bun:"-"`
		Context   context.Context `json:"-"`
		Logger    *slog.Logger    `json:"-"`
		OnSave    func()          `json:"-"`
		DeletedAt sql.NullTime    `json:"-"`
		At        time.Time
		Address   netip.Addr
		IP        net.IP
		Home      *url.URL
		Balance   big.Int
		Raw       json.RawMessage
		Extra     map[string]any
	}
	//nolint:unused // likewise
	type lazy struct {
		Name   string
		once   sync.Once
		folded string
	}
	for _, of := range []reflect.Type{
		reflect.TypeFor[model](), reflect.TypeFor[lazy](), reflect.TypeFor[shadowing](),
		reflect.TypeFor[option[time.Time]](), reflect.TypeFor[option[Row]](),
		reflect.TypeFor[carried](), reflect.TypeFor[*message](), reflect.TypeFor[any](),
	} {
		if err := CheckLossless(of, accepting); err != nil {
			t.Errorf("%v: %v", of, err)
		}
	}
}
