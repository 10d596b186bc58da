package valuecodec

import (
	"encoding/json"
	"math/big"
	"net/netip"
	"net/url"
	"reflect"
	"testing"
	"time"
)

type (
	tree struct {
		Name     string `json:"name,omitempty"`
		Parent   *tree
		Children map[string][]tree
		Owner    *owner
	}
	owner struct {
		Trees     [2]*tree
		Since     time.Time
		hiddenKey //nolint:unused // VersionOf reads it by reflection
		binaryID  //nolint:unused // VersionOf reads it by reflection
		Count     *big.Int
	}

	ownJSON   struct{ Cents int }
	hiddenKey struct{ secret [4]byte }
	binaryID  [16]byte
	color     int

	binaryRow[T any]  struct{ Field T }
	binaryList[T any] []T
	binaryMap[T any]  map[string]T
	jsonOutput[T any] struct{ Field T }
)

func (ownJSON) MarshalJSON() ([]byte, error)         { return nil, nil }
func (*ownJSON) UnmarshalJSON([]byte) error          { return nil }
func (k hiddenKey) MarshalBinary() ([]byte, error)   { return k.secret[:], nil }
func (binaryID) MarshalBinary() ([]byte, error)      { return nil, nil }
func (color) MarshalText() ([]byte, error)           { return nil, nil }
func (*binaryRow[T]) MarshalBinary() ([]byte, error) { return nil, nil }
func (*binaryRow[T]) UnmarshalBinary([]byte) error   { return nil }
func (binaryList[T]) MarshalBinary() ([]byte, error) { return nil, nil }
func (binaryMap[T]) MarshalBinary() ([]byte, error)  { return nil, nil }
func (jsonOutput[T]) MarshalJSON() ([]byte, error)   { return nil, nil }

// A fan has eight paths to T, so each level multiplies the paths.
type (
	fan[T any]   struct{ A, B, C, D, E, F, G, H *T }
	fan3[T any]  = fan[fan[fan[T]]]
	paths[T any] = fan3[fan3[fan3[fan3[T]]]]
)

// Redis holds items under these versions.
func TestVersionsOfEarlierReleases(t *testing.T) {
	t.Parallel()
	for i, c := range [][2]string{
		{versionOf[int](), "baiMNLoSTEH5"},
		{versionOf[any](), "x5bTfG1JHo8M"},
		{versionOf[[]byte](), "mr_7fuS5kTlp"},
		{versionOf[tree](), "kb4NFtu8JPrM"},
		{versionOf[*tree](), "SXVemLCsLtl5"},
		{versionOf[owner](), "yvviPntTC-2d"},
		{versionOf[map[color][]*owner](), "SwYCS3atYs5I"},
		{versionOf[time.Time](), "FsJTc8DjCod3"},
		{versionOf[big.Int](), "LacfR41hW4ov"},
		{versionOf[netip.Addr](), "Hui9lD6DzyI0"},
		{versionOf[url.URL](), "A15jsu0bmV58"},
		{versionOf[json.RawMessage](), "mvyZtAe2dpyP"},
		{versionOf[ownJSON](), "B41zAATvmUi5"},
		{versionOf[hiddenKey](), "aDPfd3qFqM2A"},
		{versionOf[binaryID](), "IFfHheRkShIT"},
		{versionOf[color](), "j2akLH6Bef04"},
		{versionOf[fan3[fan3[int]]](), "6S86geqHtqLG"},
	} {
		if c[0] != c[1] {
			t.Errorf("type %d has the version %q, want %q", i, c[0], c[1])
		}
	}
}

func TestVersionOfSeesFieldsBehindMarshalMethods(t *testing.T) {
	t.Parallel()
	type user struct{ Name string }
	for i, c := range [][2]string{
		{versionOf[binaryRow[user]](), versionOf[struct{ Field user }]()},
		{versionOf[jsonOutput[user]](), versionOf[struct{ Field user }]()},
		{versionOf[binaryList[user]](), versionOf[[]user]()},
		{versionOf[[]binaryMap[user]](), versionOf[[]map[string]user]()},
	} {
		if c[0] != c[1] {
			t.Errorf("type %d has the version %q, and %q without its method", i, c[0], c[1])
		}
	}
}

// These types have 8^12 paths, so the test ends only if the cost does not follow them.
func TestVersionOfATypeWithManyPaths(t *testing.T) {
	t.Parallel()
	if version := versionOf[paths[tree]](); version != "0tm91o9bfIDY" || version == versionOf[paths[owner]]() {
		t.Errorf("the versions are %q and %q", version, versionOf[paths[owner]]())
	}
}

func versionOf[V any]() string { return VersionOf(reflect.TypeFor[V]()) }
