package models_test

import (
	"net/netip"
	"reflect"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// opaque has the layout of a protobuf message with the opaque API.
type opaque[T any] struct {
	xxx_hidden_Name T
	XXX_presence    [1]uint32
}

func (*opaque[T]) ProtoMessage() {}

func TestTypesThatWouldComeBackEmptyAreRefused(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		Mentions(t, refusalOf[*opaque[string]](t), "proto.Marshal", "proto.Unmarshal")
		Mentions(t, refusalOf[*map[string][]*opaque[string]](t), "proto.Marshal")
		Mentions(t, refusalOf[struct{ name string }](t), "export")
		Check(t, refusalOf[*map[string]struct{}](t))
		Check(t, refusalOf[*[]netip.Addr](t))
		Mentions(t, refusalOf[struct{ Optional *opaque[string] }](t), ".Optional", "proto.Marshal")
	})
}

func refusalOf[V any](t *testing.T) error {
	return errorOf(nearcache.New(Open(t, OptionsFor(StartMemory(t))), nearcache.Config[V]{Name: "items", Prefix: Prefix, TTL: nearcache.DefaultTTL}))
}

func TestNestedOpaqueMessageIsNeverStoredEmpty(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		message := &opaque[string]{xxx_hidden_Name: "Ada"}
		wantUnstored(t, struct{ Account *opaque[string] }{message}, nearcache.JSON[struct{ Account *opaque[string] }]())
		wantUnstored(t, []any{message}, nearcache.Codec[[]any]{})
		wantUnstored(t, message, nearcache.JSON[*opaque[string]]())
	})
}

func wantUnstored[V any](t *testing.T, value V, codec nearcache.Codec[V]) {
	cache := newCache(t, nearcache.Config[V]{Codec: codec, Load: (&table[V]{row: value}).config().Load})
	if got := Get(t, cache, "1"); !reflect.DeepEqual(got, value) {
		t.Errorf("got %+v, want %+v", got, value)
	}
	Mentions(t, cache.Set(t.Context(), "1", value), "proto.Marshal")
}

func TestVersionFollowsHiddenFields(t *testing.T) {
	if nearcache.VersionOf[opaque[string]]() == nearcache.VersionOf[opaque[int]]() {
		t.Error("two messages have one version")
	}
}
