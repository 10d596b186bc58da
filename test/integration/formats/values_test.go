package formats_test

import (
	"context"
	"errors"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// The samples were written with these types and values, so they must not change either.
type (
	User struct {
		ID     int64 `json:"id"`
		Name   string
		Joined time.Time
		Idle   time.Duration
		Photo  []byte
		Scores map[int]float64
		Boss   *User `json:",omitempty"`
	}
	Key struct {
		Tenant string
		Number int64
		Host   netip.Addr
	}
	Flags struct {
		Active bool
		Hash   [2]byte
	}
	Embedding struct {
		netip.Addr
		Port uint16
	}
)

var (
	ada = User{
		ID: 1<<53 + 1, Name: "Ada <é>", Joined: time.Date(2020, 1, 2, 3, 4, 5, 6, time.UTC),
		Idle: time.Second, Photo: []byte{0, 255}, Scores: map[int]float64{7: 0.1},
	}
	embedding = Embedding{netip.IPv6Loopback(), 80}
)

// textConfig is the configuration of most samples.
type textConfig = nearcache.Config[string]

func noLoad[V any](context.Context, string) (none V, _ error) {
	return none, errors.New("the loader was called")
}

// wantStored fails the test unless a new node reads the items from the sample, without a load.
func wantStored[K comparable, V any](t *testing.T, s sample, config nearcache.Config[V], items map[K]V) {
	t.Helper()
	_, client := s.start(t)
	config.Load = noLoad[V]
	cache := NewCache(t, client, cachetest.WithKeys[K](config))
	for key, want := range items {
		if got, err := cache.Get(t.Context(), key); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%v is %#v, %v; want %#v", key, got, err, want)
		}
	}
}

// inVersion returns the configuration of a cache with the codec String.
func inVersion(version string) textConfig {
	return textConfig{Codec: nearcache.String(), Version: version}
}

func opensJSON(t *testing.T, s sample) {
	wantStored(t, s, nearcache.Config[User]{}, map[string]User{"a": ada})
}

func opensJSONString(t *testing.T, s sample) {
	wantStored(t, s, textConfig{}, map[string]string{"a": `say "é"`})
}

func opensString(t *testing.T, s sample) {
	wantStored(t, s, inVersion(""), map[string]string{"a": `say "é"`, "empty": ""})
}

func opensBytes(t *testing.T, s sample) {
	wantStored(t, s, nearcache.Config[[]byte]{Codec: nearcache.Bytes()}, map[string][]byte{"a": {0, 255, '\r', '\n'}})
}

func opensNotFound(t *testing.T, s sample) {
	_, client := s.start(t)
	cache := NewCache(t, client, textConfig{Codec: nearcache.String(), NegativeTTL: time.Minute, Load: Always("loaded")})
	if got, err := cache.Get(t.Context(), "a"); !errors.Is(err, nearcache.ErrNotFound) {
		t.Errorf("got %q, %v; want ErrNotFound", got, err)
	}
}

func opensTypedKeys(t *testing.T, s sample) {
	wantStored(t, s, inVersion(""), map[int]string{-42: "number"})
	wantStored(t, s, inVersion(""), map[Key]string{{"a:b%", 42, netip.IPv6Loopback()}: "struct"})
}

func opensBoolAndArrayKey(t *testing.T, s sample) {
	wantStored(t, s, inVersion(""), map[Flags]string{{true, [2]byte{1, 0xab}}: "flags"})
}

func opensEmbeddingKey(t *testing.T, s sample) {
	wantStored(t, s, inVersion(""), map[Embedding]string{embedding: "embedding"})
}

// Formats 2 and 3 spelled such a key with the embedded MarshalText alone, so keys that differed in other fields
// collided. No read may return that item. The migration is Clear.
func clearsEmbeddingKeyText(t *testing.T, s sample) {
	server, client := s.start(t)
	cache := NewCache(t, client, cachetest.WithKeys[Embedding](textConfig{Codec: nearcache.String(), Load: Always("loaded")}))
	if got, err := cache.Get(t.Context(), embedding); err != nil || got != "loaded" {
		t.Errorf("got %q, %v; want a load", got, err)
	}
	_, err := cache.Clear(t.Context(), nearcache.BulkOptions{})
	Check(t, err)
	if _, ok := Stored(t, server, s.commands[0][1]); ok {
		t.Error("Clear has left the item")
	}
}

func opensVersions(t *testing.T, s sample) {
	wantStored(t, s, inVersion("v1"), map[string]string{"one": "first", "two": "first"})
	wantStored(t, s, inVersion("v2"), map[string]string{"two": "second"})
}

func opensVersionBesideNone(t *testing.T, s sample) {
	wantStored(t, s, inVersion(""), map[string]string{"a": "first"})
	wantStored(t, s, inVersion("v2"), map[string]string{"a": "second"})
}

func opensVersionOf(t *testing.T, s sample) {
	wantStored(t, s, nearcache.Config[User]{Version: nearcache.VersionOf[User]()}, map[string]User{"a": ada})
}

func opensBesideForeignJSON(t *testing.T, s sample) {
	type Foreign struct{ Name int }
	wantStored(t, s, nearcache.Config[User]{}, map[string]User{"a": ada})
	wantStored(t, s, nearcache.Config[Foreign]{}, map[string]Foreign{"a": {7}})
}

func opensBesideOtherFields(t *testing.T, s sample) {
	type Narrow struct{ Name string }
	wantStored(t, s, nearcache.Config[User]{}, map[string]User{"a": ada})
	wantStored(t, s, nearcache.Config[Narrow]{}, map[string]Narrow{"a": {"Ada"}})
}
