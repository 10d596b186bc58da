package valuecodec

import (
	"encoding/json"
	"errors"
	"math"
	"math/big"
	"net/netip"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/errs"
)

type (
	stamped struct {
		At time.Time `json:"at,omitzero"`
	}
	order struct {
		stamped
		Count  int                `json:"count,omitzero"`
		Price  json.Number        `json:"price,omitzero"`
		Note   string             `json:"note,omitzero"`
		Due    *time.Time         `json:"due,omitzero"`
		Sizes  []uint8            `json:"-"`
		Parts  []order            `json:"parts,omitzero"`
		Stock  map[string][]int16 `json:"stock,omitzero"`
		Maybe  []*int             `json:"maybe,omitzero"`
		Extras json.RawMessage    `json:"extras,omitzero"`
	}

	line struct {
		Note *string `json:"note"`
	}

	// optional writes null for its zero value, and ratio for NaN.
	optional struct{ Valid bool }
	ratio    float64
)

func (o optional) MarshalJSON() ([]byte, error) {
	return []byte(map[bool]string{false: null, true: "{}"}[o.Valid]), nil
}

func (r ratio) MarshalJSON() ([]byte, error) {
	if math.IsNaN(float64(r)) {
		return []byte(null), nil
	}
	return json.Marshal(float64(r))
}

type (
	toggle   bool
	inverted bool // reads 0 as true
)

func (i *inverted) UnmarshalJSON(data []byte) error {
	n, err := strconv.Atoi(string(data))
	*i = n == 0
	return err
}

// reread decodes text as a V, and returns the value's JSON or the error.
func reread[V any](text string) string {
	encode, decode := JSON(reflect.TypeFor[V]())
	value, err := decode([]byte(text))
	if errors.Is(err, errs.ErrNotFound) {
		return "no item"
	}
	if err != nil {
		return "error: " + err.Error()
	}
	data, _ := encode(value)
	return string(data)
}

func TestForeignJSONIsRead(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		reread     func(string) string
		text, want string
	}{
		{reread[order], "\ufeff" + `{"count":1}`, `{"count":1}`},
		{reread[*order], "\ufeffnull\n", "no item"},
		{reread[int], " 42.0 ", "42"},
		{reread[big.Int], "4.2e1", "42"},
		{reread[bool], "1", "true"},
		{reread[bool], " 0\n", "false"},
		{reread[*bool], "0", "false"},
		{reread[toggle], "1", "true"},
		{reread[inverted], "1", "false"},
		{reread[int], "1", "1"},
		{reread[any], "1", "1"},
		{reread[[]int], "[-0.0,-1.00,1E3,0e999999999,9007199254740991.0]", "[0,-1,1000,0,9007199254740991]"},
		{reread[time.Time], `"2024-03-04 10:00:00Z"`, `"2024-03-04T10:00:00Z"`},
		{reread[[]time.Time], `["2024-03-04T10:00:00.5+0130","2024-03-04 10:00:00-05","2024-03-04 10:00:00 +0100","2024-03-04t10:00:00\u002B01:00"]`,
			`["2024-03-04T10:00:00.5+01:30","2024-03-04T10:00:00-05:00","2024-03-04T10:00:00+01:00","2024-03-04T10:00:00+01:00"]`},
		{reread[order], `{"parts":[{"AT":"2024-03-04 10:00:00Z","c\u006funt":2.0,"due":"2024-03-04T10:00:00+0000","stock":{"a":[3.0]}}],"other":[null,{"count":0.5}]}`,
			`{"parts":[{"at":"2024-03-04T10:00:00Z","count":2,"due":"2024-03-04T10:00:00Z","stock":{"a":[3]}}]}`},
		// Only the parts that need it are converted.
		{reread[order], `{"count":1.0,"price":2.0,"note":"2024-03-04 10:00:00Z \"[null]\\","extras":[3.0,null]}`,
			`{"count":1,"price":2.0,"note":"2024-03-04 10:00:00Z \"[null]\\","extras":[3.0,null]}`},
		// A null field is an absent field.
		{reread[order], `{"at":null,"count":null,"parts":null,"stock":{"a":null},"maybe":[null]}`, `{"stock":{"a":null},"maybe":[null]}`},
		{reread[[]int], null, null},
		{reread[map[string]int], null, null},
		{reread[json.RawMessage], null, null},
		{reread[optional], null, null},
		{reread[[]optional], "[null]", "[null]"},
		{reread[[]ratio], "[null]", "[0]"},
		{reread[[]any], "[null]", "[null]"},
	} {
		if got := test.reread(test.text); got != test.want {
			t.Errorf("%s: got %s, want %s", test.text, got, test.want)
		}
	}
}

func TestForeignJSONIsNotMisread(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		reread func(string) string
		text   string
		words  []string
	}{
		{reread[order], null, []string{"cannot be null", "delete the key"}},
		{reread[order], "\ufeff null\n", []string{"cannot be null"}},
		{reread[string], null, []string{"cannot be null"}},
		{reread[bool], null, []string{"cannot be null"}},
		{reread[bool], "2", []string{"bool"}},
		{reread[bool], "1.0", []string{"bool"}},
		{reread[bool], `"1"`, []string{"bool"}},
		{reread[[]bool], "[1]", []string{"bool"}},
		{reread[struct{ On bool }], `{"On":1}`, []string{"On", "bool"}},
		{reread[[2]int], null, []string{"cannot be null"}},
		{reread[time.Time], null, []string{"cannot be null"}},
		{reread[big.Int], null, []string{"cannot be null"}},
		{reread[netip.Addr], null, []string{"cannot be null"}},
		{reread[[]order], "[{}, null]", []string{"null element", "pointers"}},
		{reread[[]line], "[{\"note\":null},\r\n\t null]", []string{"null element"}},
		{reread[[1]int], "[ null]", []string{"null element"}},
		{reread[[]string], `["nullnull",null]`, []string{"null element"}},
		{reread[[]map[string]int], `[null,{"a" : null}]`, []string{"null element"}},
		{reread[map[string]string], `{"a":null}`, []string{"null element"}},
		{reread[*order], `{"parts":[{"stock":{"key":[1,null]}}]}`, []string{"null element", "parts.stock of type int16"}},
		{reread[order], `{"count":1.0,"parts":[null]}`, []string{"null element", "parts"}},
		{reread[order], `{"parts":[{"at":"2024-03-04 10:00:00"}]}`, []string{"parts.at", "RFC 3339 with an offset"}},
		{reread[order], `{"due":1709546400}`, []string{"due", "RFC 3339"}},
		{reread[order], `{"count":42.5}`, []string{"count", "float64"}},
		{reread[order], `{"count":42.00000000000000000001}`, []string{"count", "whole number"}},
		{reread[order], `{"count":9007199254740992.0}`, []string{"count", "whole number"}},
		{reread[order], `{"count":1e-999999}`, []string{"count"}},
		{reread[order], `{"stock":{"a":[70000.0]}}`, []string{"stock", "int16"}},
		{reread[order], `{"count":"42"}`, []string{"count", "UnmarshalJSON"}},
		{reread[order], `{"count":1.0`, []string{"unexpected end"}},
	} {
		got := test.reread(test.text)
		for _, word := range append(test.words, "error: ") {
			if !strings.Contains(got, word) {
				t.Errorf("%s: got %s, want %q", test.text, got, word)
			}
		}
	}
}

// The second pass allocates the path of each field.
func TestNullFieldNeedsNoSecondPass(t *testing.T) {
	_, decode := JSON(reflect.TypeFor[[]line]())
	allocations := func(data []byte) float64 {
		return testing.AllocsPerRun(100, func() {
			if _, err := decode(data); err != nil {
				t.Fatal(err)
			}
		})
	}
	withNull, without := allocations([]byte(`[{"note":"a","other":null}]`)), allocations([]byte(`[{"note":"a","other":true}]`))
	if withNull > without {
		t.Errorf("decoding takes %v allocations with a null field, and %v without", withNull, without)
	}
}

func TestLoadedValueReplacesNull(t *testing.T) {
	t.Parallel()
	c := Codec{Type: reflect.TypeFor[order]()}
	c.Marshal, c.Unmarshal = JSON(reflect.TypeFor[order]())
	if stored, shared := c.Merge([]byte(null), []byte("{}"), 0); string(stored) != "{}" || shared {
		t.Errorf("Redis would hold %q", stored)
	}
}

// The decoder agrees with encoding/json on all that encoding/json reads, except for null.
func FuzzDecodeJSON(f *testing.F) {
	f.Add(`{"at":"2024-03-04 10:00:00Z","parts":[{"count":1.0,"note":"\\\""},null],"stock":{"a":[1e1]},"x":[{},[]]}`)
	f.Add(`{"count":null,"maybe":[null,1],"parts":[{}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		got := reread[order](text)
		var plain order
		if json.Unmarshal([]byte(text), &plain) != nil || strings.HasPrefix(got, "error: ") && strings.Contains(text, null) {
			return
		}
		if want, _ := json.Marshal(plain); got != string(want) {
			t.Errorf("got %s, want %s", got, want)
		}
	})
}

func BenchmarkDecodeJSON(b *testing.B) {
	_, decode := JSON(reflect.TypeFor[order]())
	for name, due := range map[string]string{"plain": `"2024-03-04T10:00:00Z"`, "with null": null} {
		data := []byte(`{"at":"2024-03-04T10:00:00Z","count":3,"note":"leave it at the door","due":` + due + `,"stock":{"a":[1,2,3]},"parts":[{"count":1},{"count":2}]}`)
		b.Run(name+"/codec", func(b *testing.B) {
			for b.Loop() {
				_, _ = decode(data)
			}
		})
		b.Run(name+"/Unmarshal", func(b *testing.B) {
			for b.Loop() {
				_ = json.Unmarshal(data, new(order))
			}
		})
	}
}

// BenchmarkDecodeUntypedJSON decodes 19 KB into a map[string]any.
func BenchmarkDecodeUntypedJSON(b *testing.B) {
	_, decode := JSON(reflect.TypeFor[map[string]any]())
	const item = `{"id":12345,"name":"a product","tags":["new","red","sale"],"price":{"amount":9.5,"in":"EUR"}}`
	data := []byte(`{"items":[` + strings.Repeat(item+",", 199) + item + `]}`)
	b.Run("codec", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			_, _ = decode(data)
		}
	})
	b.Run("Unmarshal", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			_ = json.Unmarshal(data, new(map[string]any))
		}
	})
}

// A shared key limits the TTL of the new value to that of the old one.
func TestOnlyAnotherVersionSharesAKey(t *testing.T) {
	c := Codec{Type: reflect.TypeFor[string](), Version: "v2"}
	for version, want := range map[string]bool{"": true, "v1": true, "v2": false} {
		old, _ := withVersion(nil, versioned{name: version, data: []byte("old")})
		if _, shared := c.Merge(old, []byte("new"), 0); shared != want {
			t.Errorf("after the version %q, shared = %t", version, shared)
		}
	}
}
