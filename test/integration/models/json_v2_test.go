//go:build go1.27 && goexperiment.jsonv2

package models_test

import (
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

type (
	cents    struct{ amount int64 } // its marshal method has a value receiver
	counter  struct{ n int64 }      // its marshal method has a pointer receiver
	appended struct{ n int }        // its marshal method is AppendText
	price    struct{ cents }
)

func (c cents) MarshalJSONTo(e *jsontext.Encoder) error { return jsonv2.MarshalEncode(e, c.amount) }
func (c *cents) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	return jsonv2.UnmarshalDecode(d, &c.amount)
}

func (c *counter) MarshalJSONTo(e *jsontext.Encoder) error { return jsonv2.MarshalEncode(e, c.n) }
func (c *counter) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	return jsonv2.UnmarshalDecode(d, &c.n)
}

func (a appended) AppendText(b []byte) ([]byte, error) { return append(b, strconv.Itoa(a.n)...), nil }
func (a *appended) UnmarshalText(text []byte) (err error) {
	a.n, err = strconv.Atoi(string(text))
	return err
}

func TestTypesWithTheMethodsOfGo127AreCached(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		wantStoredAs(t, cents{250}, `250`)
		wantStoredAs(t, &price{cents{250}}, `250`)
		wantStoredAs(t, &appended{7}, `"7"`)
		wantStoredAs(t, &[]counter{{1}}, `[1]`)
		wantStoredAs(t, map[string]counter{"a": {1}}, `{"a":1}`)
		wantStoredAs(t, &map[appended]cents{{1}: {2}}, `{"1":2}`)
		wantStoredAs(t, &struct{ Counts [1]counter }{[1]counter{{3}}}, `{"Counts":[3]}`)
		wantStoredAs(t, &map[float64]int{1.5: 2}, `{"1.5":2}`)

		Mentions(t, errorOfNew[*map[cents]int](t), "map[models_test.cents]int") // JSON calls no JSON method of a key
		nested := []map[string]counter{{"a": {1}}}
		Mentions(t, errorOf(nearcache.JSON[[]map[string]counter]().Encode(nested)), "store a *models_test.counter")
	})
}

func wantStoredAs[V any](t *testing.T, value V, want string) {
	t.Helper()
	server, logs := StartMemory(t), new(Logs)
	options := OptionsFor(server)
	options.Logger = logs.Logger()
	cache := NewCache(t, Open(t, options), nearcache.Config[V]{})
	Check(t, cache.Set(t.Context(), "1", value))
	if stored, _ := Stored(t, server, Prefix+"1"); stored != want {
		t.Errorf("%T is stored as %s, want %s", value, stored, want)
	}
	if got := Get(t, cache, "1"); !reflect.DeepEqual(got, value) || strings.Contains(logs.String(), "codec") {
		t.Errorf("%+v came back as %+v, with the log:\n%s", value, got, logs)
	}
}

// A plan decodes to a pointer into a table of the program.
type (
	plan     struct{ Row *planRow }
	planRow  struct{ Limits []int }
	embedded struct{ plan }
)

var freePlan = planRow{Limits: make([]int, 1, 8)}

func (p *plan) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	p.Row = &freePlan
	return d.SkipValue()
}

func TestDecodingWritesIntoNoTableOfTheProgram(t *testing.T) {
	t.Parallel()
	type account struct {
		Plan     plan
		Pointer  *plan
		ByName   map[string][]plan
		Embedded embedded
	}
	Check(t, errorOf(nearcache.JSON[account]().Decode([]byte(`{"Plan":1,"Pointer":1,"ByName":{"a":[1]},"Embedded":1}`))))
	if cap(freePlan.Limits) != 8 {
		t.Errorf("the table has the capacity %d", cap(freePlan.Limits))
	}
}

// These types lose a field, the last digit, and everything.
type (
	public  struct{ Name, Hash string }
	rounded struct{ Amount int64 }
	masked  string
)

func (masked) MarshalJSONTo(e *jsontext.Encoder) error { return e.WriteToken(jsontext.String("****")) }

func (p public) MarshalJSONTo(e *jsontext.Encoder) error {
	return jsonv2.MarshalEncode(e, map[string]string{"Name": p.Name})
}

func (r rounded) MarshalJSONTo(e *jsontext.Encoder) error { return jsonv2.MarshalEncode(e, r.Amount) }
func (r *rounded) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	err := jsonv2.UnmarshalDecode(d, &r.Amount)
	r.Amount -= r.Amount % 10
	return err
}

func setOnlyCopy[V any](t *testing.T, value V) error {
	return newCache(t, nearcache.Config[V]{}).Set(t.Context(), "1", value)
}

func TestWritesKeepOrRefuseWhatTheMethodsOfGo127Lose(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		wantUnchanged(t, &public{"Ada", "hash"})
		type quantity struct {
			json.Number // its methods are promoted
			Unit        string
		}
		Mentions(t, setOnlyCopy(t, &struct{ Total rounded }{rounded{15}}), "Total")
		Mentions(t, setOnlyCopy(t, &public{"Ada", "hash"}), "Hash")
		Mentions(t, setOnlyCopy(t, &quantity{"1", "kg"}), "Unit")
		Mentions(t, setOnlyCopy(t, new(masked("1234"))), "masked")
		Check(t, setOnlyCopy(t, &rounded{10}))
	})
}

func TestTheMethodsOfGo127ChangeNoVersion(t *testing.T) {
	t.Parallel()
	if with, without := nearcache.VersionOf[cents](), nearcache.VersionOf[struct{}](); with != without {
		t.Errorf("the version is %q, and %q without the methods", with, without)
	}
}

// json.Number has the new methods, but Go 1.26 treats it as a string.
func TestNumberIsNoTypeWithOwnMethods(t *testing.T) {
	t.Parallel()
	Mentions(t, errorOf(nearcache.JSON[[]json.Number]().Decode([]byte("[null]"))), "null element")
}

func TestErrorsOfJSONV2HaveNoData(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		server.Do(t, "SET", Prefix+"1", `{"secret":987654}`)
		cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[*map[string]int8]{Codec: nearcache.Codec[*map[string]int8]{
			Encode: nearcache.JSON[*map[string]int8]().Encode,
			Decode: func(data []byte) (m *map[string]int8, err error) { return m, jsonv2.Unmarshal(data, &m) },
		}})
		wantNoData(t, errorOf(cache.Get(t.Context(), "1")), "int8")
	})
}

type optionV2[T any] struct{ Content T }

func (o optionV2[T]) MarshalJSONTo(e *jsontext.Encoder) error {
	return jsonv2.MarshalEncode(e, o.Content)
}

func (o *optionV2[T]) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	return jsonv2.UnmarshalDecode(d, &o.Content)
}

func TestUpdateRefusesRoundingByTheMethodsOfGo127(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		type row struct{ V optionV2[map[string]any] }
		wantRoundingRefused[row](t, `{"V":{"id":9007199254740993}}`)
		wantSaved[row](t, `{"V":{"id":9007199254740991}}`, "9007199254740991")
	})
}

func TestALoadersErrorOfJSONV2IsLoggedWithoutData(t *testing.T) {
	for input, cause := range map[string]string{
		`{"secret":"x"}`:          "int8",
		`{"secret":987654}`:       "int8",
		`{"secret":1,"secret":2}`: "duplicate",
		`{"secret":§}`:            "invalid character",
	} {
		t.Run(cause, func(t *testing.T) {
			log := defaultLog(t, "", func() error {
				return fmt.Errorf(`table "teams": %w`, jsonv2.Unmarshal([]byte(input), new(map[string]int8)))
			})
			if hasData(log) || !strings.Contains(log, "teams") || !strings.Contains(log, cause) {
				t.Errorf("the log is:\n%s", log)
			}
		})
	}
}
