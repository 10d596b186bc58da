package keycodec

import (
	"encoding"
	"net/netip"
	"reflect"
	"strings"
	"testing"
)

type (
	tenantAddr struct {
		Tenant string
		netip.Addr
	}
	// These embed a type that drops fields.
	TenantAddr = tenantAddr
	wrapped    struct{ TenantAddr }
	regional   struct {
		Region string
		TenantAddr
	}
	genericKey[T comparable] struct {
		Tenant T
		netip.Addr
	}

	// These do not collide.
	onlyAddr struct {
		_ struct{}
		netip.Addr
	}
	ownText           tenantAddr
	ownGeneric[T any] struct {
		Tenant string
		netip.Addr
	}
	wrappedOwn struct{ ownText }

	// A Flag has a MarshalText that the compiler can inline.
	Flag bool
)

var flagTexts = [2][]byte{[]byte("off"), []byte("on")}

func (f Flag) MarshalText() ([]byte, error) {
	if f {
		return flagTexts[1], nil
	}
	return flagTexts[0], nil
}

func (f *Flag) UnmarshalText(text []byte) error {
	*f = string(text) == "on"
	return nil
}

func (k ownText) MarshalText() ([]byte, error) { return []byte(k.Tenant + "@" + k.String()), nil }

func (k *ownText) UnmarshalText(text []byte) error {
	tenant, address, _ := strings.Cut(string(text), "@")
	k.Tenant = tenant
	return k.Addr.UnmarshalText([]byte(address))
}

func (k ownGeneric[T]) MarshalText() ([]byte, error)     { return ownText(k).MarshalText() }
func (k *ownGeneric[T]) UnmarshalText(text []byte) error { return (*ownText)(k).UnmarshalText(text) }

func wantSpelling[K comparable](t *testing.T, key K, want string) {
	t.Helper()
	if got, err := Format(key); got != want || err != nil {
		t.Errorf("a %T is encoded as %q, %v; want %q", key, got, err, want)
	}
	if back, err := Parse[K](want); back != key || err != nil {
		t.Errorf("%q is parsed as the %T %#v, %v", want, key, back, err)
	}
}

var address = netip.MustParseAddr("192.0.2.1")

func TestInheritedMarshalTextDropsNoField(t *testing.T) {
	t.Parallel()
	key := tenantAddr{"acme", address}
	wantSpelling(t, key, "acme:192.0.2.1")
	wantSpelling(t, wrapped{key}, "acme%3A192.0.2.1")
	wantSpelling(t, regional{"eu", key}, "eu:acme%3A192.0.2.1")
	wantSpelling(t, struct{ Peer tenantAddr }{key}, "acme%3A192.0.2.1")
	wantSpelling(t, genericKey[int]{7, address}, "7:192.0.2.1")
	wantSpelling(t, struct {
		Flag
		Tenant string
	}{true, "acme"}, "on:acme")
}

// Redis holds items under these spellings.
func TestKeysThatDoNotCollideKeepTheirSpelling(t *testing.T) {
	t.Parallel()
	v6 := netip.MustParseAddr("::1")
	wantSpelling(t, struct{ netip.Addr }{v6}, "::1")
	wantSpelling(t, onlyAddr{Addr: v6}, "::1")
	wantSpelling(t, ownText{"acme", v6}, "acme@::1")
	wantSpelling(t, ownGeneric[int]{"acme", v6}, "acme@::1")
	wantSpelling(t, wrappedOwn{ownText{"acme", v6}}, "acme@::1")
}

func TestCollidingKeysThatCannotBeEncodedAreRefused(t *testing.T) {
	t.Parallel()
	type text interface {
		encoding.TextMarshaler
		encoding.TextUnmarshaler
	}
	for _, key := range []any{
		struct {
			Tenant string
			*netip.Addr
		}{},
		struct {
			tenant string
			netip.Addr
		}{tenant: "acme"},
		struct {
			Tenant string
			text
		}{},
		struct{ *TenantAddr }{},
	} {
		if err := CheckType(reflect.TypeOf(key)); err == nil {
			t.Errorf("%T is accepted", key)
		}
	}
}

func TestEmbeddingKeysAreRefusedIfTheCompilerHidesInheritance(t *testing.T) {
	defer func(name string) {
		generatedFile = name
		layouts.Clear()
	}(generatedFile)
	generatedFile = "<another name>"
	layouts.Clear()
	for key, refused := range map[any]bool{
		tenantAddr{}:                   true,
		wrapped{}:                      true,
		struct{ Peer tenantAddr }{}:    true,
		struct{ Address netip.Addr }{}: false,
		address:                        false,
	} {
		if err := CheckType(reflect.TypeOf(key)); (err != nil) != refused {
			t.Errorf("%T: %v", key, err)
		}
	}
}

func TestReservedKeys(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		prefix, key string
		refused     bool
	}{
		{"p:", "a" + Reserved + "forget", true},
		{"p:", Reserved + "refresh\x00a", true},
		{"p\x00", "nearcache\x00gone*", true},
		{"p\x00nearcache", "\x00gone*", true},
		{"p:", "nearcache\x00gone*", false},
		{"p:", "\x00\xffa\x00nearcache", false},
	} {
		if err := (Space{Prefix: c.prefix}).Check(c.key); (err != nil) != c.refused {
			t.Errorf("%q under %q: %v", c.key, c.prefix, err)
		}
	}
}
